"""The parsers handle real output of every supported etcd release, as captured by `capture_etcd.py`."""

import json
from pathlib import Path
from typing import Any

import pytest

from replace_etcd.etcd.etcdctl import (
    parse_alarms,
    parse_hash,
    parse_members,
    parse_status,
    version_tuple,
)

OUTPUTS = {
    path.stem: json.loads(path.read_text()) for path in (Path(__file__).parent / "etcd_outputs").iterdir()
}
RELEASES = sorted(OUTPUTS)


class CapturedOutput:
    """The captured output of one etcd release."""

    def __init__(self, version: str) -> None:
        self.version = version
        self._answers: dict[str, dict[str, Any]] = OUTPUTS[version]

    def stdout(self, name: str) -> str:
        """The output of a command that succeeded."""
        assert self._answers[name]["exit_code"] == 0, name
        return str(self._answers[name]["stdout"])

    def stderr(self, name: str) -> str:
        """The error output of a command that failed."""
        assert self._answers[name]["exit_code"] != 0, name
        return str(self._answers[name]["stderr"])


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest) -> CapturedOutput:
    return CapturedOutput(request.param)


def test_every_supported_minor_release_is_captured() -> None:
    assert {version_tuple(version)[:2] for version in RELEASES} == {(3, 4), (3, 5), (3, 6), (3, 7)}


def test_parsed_member_ids_match_the_plain_output(release: CapturedOutput) -> None:
    members = {member.name: member for member in parse_members(release.stdout("member list"))}
    printed = {
        row.split(", ")[2]: row.split(", ") for row in release.stdout("member list, for people").splitlines()
    }
    assert {name: member.id for name, member in members.items()} == {
        name: row[0] for name, row in printed.items()
    }
    assert (members["first"].learner, members["second"].learner) == (False, True)
    assert all(member.started and member.peer_urls and member.client_urls for member in members.values())


def test_unstarted_member_is_parsed(release: CapturedOutput) -> None:
    """In every release, such a member has no name and no client URL."""
    (waiting,) = [m for m in parse_members(release.stdout("member list, not started")) if not m.started]
    assert (waiting.name, waiting.client_urls, waiting.learner) == ("", [], True)
    assert waiting.id in release.stdout("member add, learner")


def test_statuses_of_a_voter_and_a_learner_are_parsed(release: CapturedOutput) -> None:
    ids = {member.name: member.id for member in parse_members(release.stdout("member list"))}
    voter, learner = (
        parse_status(release.stdout(name)) for name in ("endpoint status", "endpoint status, learner")
    )
    assert (voter.member_id, learner.member_id) == (ids["first"], ids["second"])
    assert voter.leader_id == learner.leader_id == ids["first"]
    assert (voter.learner, learner.learner) == (False, True)
    assert voter.version == learner.version == release.version
    assert voter.cluster_id == learner.cluster_id
    assert voter.raft_index >= voter.raft_applied_index > 0
    assert voter.db_size > 0
    assert voter.errors == []


def test_endpoint_health_fails_for_a_learner_and_endpoint_status_for_a_stopped_member(
    release: CapturedOutput,
) -> None:
    """That is why the product uses `endpoint status` and its exit code: on failure it prints `[]`, or `null` in 3.6."""
    assert json.loads(release.stdout("endpoint health"))[0]["health"] is True
    assert "rpc not supported for learner" in release.stderr("endpoint health, learner")
    assert release.stderr("endpoint status, nobody")
    assert "rpc not supported for learner" in release.stderr("member list, of a learner")


def test_hashes_are_equal_across_releases(release: CapturedOutput) -> None:
    found = parse_hash(release.stdout("endpoint hashkv"))
    assert found.revision == 2
    assert found == parse_hash(OUTPUTS[RELEASES[0]]["endpoint hashkv"]["stdout"])


def test_alarms_are_parsed(release: CapturedOutput) -> None:
    assert parse_alarms(release.stdout("alarm list, none")) == []
    (alarm,) = parse_alarms(release.stdout("alarm list"))
    first = next(m for m in parse_members(release.stdout("member list")) if m.name == "first")
    assert (alarm.member_id, alarm.alarm) == (first.id, "NOSPACE")


def test_user_list_shows_whether_etcd_may_be_administered(release: CapturedOutput) -> None:
    """`auth status` is unusable: 3.4 prints its help, with exit code 0. And 3.6 even restricts `member list`."""
    assert release.stdout("user list") == ""
    assert "user name is empty" in release.stderr("user list, denied")


def test_removing_an_unknown_member_and_adding_a_member_twice_fail(release: CapturedOutput) -> None:
    assert "member not found" in release.stderr("member remove, unknown")
    assert release.stderr("member add, again")
