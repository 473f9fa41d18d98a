"""A request contains only the fields that were given, and its workflow id prevents a second replacement."""

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from replace_etcd.cli import app, requests
from replace_etcd.cli.exits import CliError
from replace_etcd.temporal import replacements


def test_only_given_fields_are_sent() -> None:
    request = requests.build_request({}, {"user_cluster": "user-cluster-1", "node": None, "drain": "replica"})
    assert replacements.payload(request) == {"user_cluster": "user-cluster-1", "drain": "replica"}


def sent_by(monkeypatch: pytest.MonkeyPatch, *words: str) -> dict[str, object]:
    """The payload that a command would send; the command is stopped before it connects to Temporal."""
    payloads, build = [], requests.request_of

    def capture(input_text: str | None, options: dict[str, object]) -> None:
        payloads.append(replacements.payload(build(input_text, options)))
        raise CliError("captured")

    monkeypatch.setenv("LOGNAME", "ann")
    monkeypatch.setattr(requests, "request_of", capture)
    CliRunner().invoke(app, words)
    (payload,) = payloads
    return payload


@pytest.mark.parametrize(("command", "added"), [("start", {}), ("plan", {"dry_run": True})])
def test_option_that_was_not_given_is_absent_and_does_not_override_the_input(
    monkeypatch: pytest.MonkeyPatch, command: str, added: dict[str, bool]
) -> None:
    given = {"user_cluster": "a", "force_drain": True, "drain": "node"}
    sent = sent_by(monkeypatch, command, "--input", json.dumps(given), "--drain", "replica")
    assert sent == {**given, "drain": "replica", "requested_by": "ann", **added}


@pytest.mark.parametrize(
    ("command", "own_options", "own_fields"),
    [
        ("start", "--reason disk --require-approval", {"reason": "disk", "require_approval": True}),
        ("plan", "", {"dry_run": True}),
    ],
)
def test_each_option_sets_its_field(
    monkeypatch: pytest.MonkeyPatch, command: str, own_options: str, own_fields: dict[str, object]
) -> None:
    shared = (
        "--user-cluster a --stateful-set etcd --replica etcd-1 --incident INC-1 --requested-by bob --node node-1"
        " --join-as voter --pdb keep --drain node --keep-emptydir-data --force-drain --require-snapshot"
        " --new-volume --client-secret root"
    )
    assert sent_by(monkeypatch, command, *shared.split(), *own_options.split()) == {
        "user_cluster": "a",
        "stateful_set": "etcd",
        "failed_replica": "etcd-1",
        "incident": "INC-1",
        "requested_by": "bob",
        "node": "node-1",
        "join_as": "voter",
        "pod_disruption_budget": "keep",
        "drain": "node",
        "delete_emptydir_data": False,
        "force_drain": True,
        "require_snapshot": True,
        "new_volume": True,
        "client_secret": "root",
        **own_fields,
    }


@pytest.mark.parametrize(("options", "sent"), [([], None), (["--delete-emptydir-data"], True)])
def test_emptydir_data_is_deleted_only_on_request(
    monkeypatch: pytest.MonkeyPatch, options: list[str], sent: bool | None
) -> None:
    assert sent_by(monkeypatch, "start", "--user-cluster", "a", *options).get("delete_emptydir_data") is sent


def test_emptydir_data_cannot_be_both_kept_and_deleted() -> None:
    result = CliRunner().invoke(
        app, ["start", "--user-cluster", "a", "--delete-emptydir-data", "--keep-emptydir-data"]
    )
    assert (result.exit_code, "give only one of" in result.output) == (2, True)


def test_options_take_precedence_over_the_input() -> None:
    given = requests.read_input('{"user_cluster": "user-cluster-1", "reason": "disk", "incident": "INC-1"}')
    request = requests.build_request(given, {"incident": "INC-2", "reason": None})
    assert (request.user_cluster, request.reason, request.incident) == ("user-cluster-1", "disk", "INC-2")


def test_requested_by_defaults_to_the_login_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("LOGNAME", "ann")
    given = '{"user_cluster": "a", "requested_by": "bob"}'
    asked = [
        requests.request_of(text, {"requested_by": option}).requested_by
        for text, option in (('{"user_cluster": "a"}', None), (given, None), (given, "eve"))
    ]
    assert asked == ["ann", "bob", "eve"]


def test_the_input_may_be_a_file(tmp_path: Path) -> None:
    file = tmp_path / "request.json"
    file.write_text(json.dumps({"user_cluster": "user-cluster-1"}))
    assert requests.read_input(f"@{file}") == {"user_cluster": "user-cluster-1"}


def test_limits_are_sent_as_iso_8601_durations() -> None:
    request = requests.build_request({"user_cluster": "a", "limits": {"drain": "PT10M"}}, {})
    assert replacements.payload(request)["limits"] == {"drain": "PT10M"}


def test_a_user_cluster_has_one_replacement_and_any_number_of_plans() -> None:
    replacement = requests.build_request({"user_cluster": "a"}, {})
    plan = requests.build_request({"user_cluster": "a", "dry_run": True}, {})
    assert replacements.workflow_id(replacement) == "replace-etcd.a"
    first, second = replacements.workflow_id(plan), replacements.workflow_id(plan)
    assert first.startswith("plan-etcd.a.")
    assert first != second


def test_a_replacement_is_named_by_its_user_cluster_or_its_id() -> None:
    assert replacements.workflow_id_of("user-cluster-1") == "replace-etcd.user-cluster-1"
    assert replacements.workflow_id_of("plan-etcd.user-cluster-1.x") == "plan-etcd.user-cluster-1.x"


def test_the_page_of_the_workflow_says_who_asked_for_what_and_why() -> None:
    request = requests.build_request(
        {"user_cluster": "a", "failed_replica": "kube-etcd-1", "incident": "INC-7", "requested_by": "ann"}, {}
    )
    assert replacements.summary(request) == "replace kube-etcd-1 of a (INC-7)"
    assert "- requested_by: ann" in replacements.static_details(request)
