"""Each error is one message that names the problem and the remedy, never a traceback."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from replace_etcd.api import tokens
from replace_etcd.cli import app
from replace_etcd.runtime import logs
from tests.support.network.addresses import refused_address

HERE = ["--user-cluster", "user-cluster-1"]


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (["start"], "user_cluster is missing; set it with --user-cluster"),
        (["start", "--user-cluster", "Not_A_Label"], "user_cluster: "),
        (["start", *HERE, "--replica", "kube-etcd"], "failed_replica: "),
        (["start", "--input", "{"], "--input is not JSON"),
        (["start", "--input", "[]"], "--input must be a JSON object"),
        (["start", "--input", "@no-such-file"], "--input: cannot read no-such-file"),
        (
            ["start", *HERE, "--input", '{"replica": "kube-etcd-1"}'],
            "replica: is not a known field; did you mean failed_replica?",
        ),
        (
            ["demo", "--replica", "kube-etcd-7"],
            "--replica: there is no kube-etcd-7; choose one of kube-etcd-0, kube-etcd-1",
        ),
        (
            ["demo", "--database-size", "big"],
            "--database-size: a size such as 250MB or 1GiB is expected, not 'big'",
        ),
        (
            ["demo", "--json", "no-such-folder/report.json"],
            "--json: cannot write no-such-folder/report.json",
        ),
        (["lab", "up", "--dir", "x", "--database-size", "big"], "--database-size: "),
    ],
)
def test_bad_input_is_reported_in_one_line(words: list[str], sentence: str) -> None:
    answer = CliRunner().invoke(app, words)
    assert answer.exit_code == 2
    assert answer.stdout == ""
    assert answer.stderr.startswith("replace-etcd: ")
    assert answer.stderr.count("\n") == 1
    assert sentence in answer.stderr


def test_unreachable_temporal_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    with refused_address() as address:
        monkeypatch.setenv("TEMPORAL_ADDRESS", address)
        answer = CliRunner().invoke(app, ["start", *HERE])
    assert answer.exit_code == 2
    assert f"Temporal does not answer at {address}" in answer.stderr
    assert "set TEMPORAL_ADDRESS" in answer.stderr


def test_api_connects_to_the_temporal_that_its_options_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tokens.add(tmp_path / "tokens", tokens.new_token("ann", ["read"])[1])
    monkeypatch.setenv("REPLACE_ETCD_API_TOKENS_FILE", str(tmp_path / "tokens"))
    monkeypatch.setattr(logs, "start", lambda: None)
    with refused_address() as other, refused_address() as address:
        monkeypatch.setenv("TEMPORAL_ADDRESS", other)
        answer = CliRunner().invoke(app, ["api", "--listen", "127.0.0.1:0", "--address", address])
    assert answer.exit_code == 2
    assert f"Temporal does not answer at {address}" in answer.stderr


def test_stopped_lab_is_reported(tmp_path: Path) -> None:
    for words in (
        ["status"],
        ["break", "kube-etcd-1"],
        ["break", "--node", "node-2"],
        ["power-on", "node-2"],
    ):
        answer = CliRunner().invoke(app, ["lab", *words, "--dir", str(tmp_path)])
        assert answer.exit_code == 2
        assert f"no lab answers in {tmp_path}" in answer.stderr


@pytest.mark.parametrize("words", [[], ["kube-etcd-1", "--node", "node-2"]])
def test_lab_break_requires_either_a_member_or_a_node(tmp_path: Path, words: list[str]) -> None:
    answer = CliRunner().invoke(app, ["lab", "break", *words, "--dir", str(tmp_path)])
    assert answer.exit_code == 2
    assert "name the pod of a member, or a node with --node" in answer.stderr


def test_missing_lab_directory_is_reported(tmp_path: Path) -> None:
    answer = CliRunner().invoke(app, ["lab", "status", "--dir", str(tmp_path / "nowhere")])
    assert answer.exit_code == 2
    assert "nowhere" in answer.stderr


def test_invalid_setting_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REPLACE_ETCD_LOG_FORMAT", "xml")
    answer = CliRunner().invoke(app, ["start", *HERE])
    assert answer.exit_code == 2
    assert answer.stderr.startswith("replace-etcd: REPLACE_ETCD_LOG_FORMAT: ")
