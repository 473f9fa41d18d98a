"""A reason keeps its commands apart from its prose, so that no shortened form shows half a command."""

import pytest

from replace_etcd.models.commands import Kubectl, ours
from replace_etcd.models.ending import Refusal, Restoration, reason_from
from replace_etcd.models.failed_replicas import ReplicaEvent
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Check
from replace_etcd.models.reason import abridged, truncated, wording_of
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.situation import Situation
from replace_etcd.runs.situations import as_reason

COMMAND = "kubectl uncordon n"
REMEDY = Remedy.of("uncordon it", Kubectl(words=["uncordon", "n"]))
FAILURE = Failure(cause="n is cordoned", remedies=[REMEDY])
REFUSAL = Refusal.by([Check.refuse("node", "n is cordoned", REMEDY)])
QUOTING = Failure(cause="a", remedies=[Remedy.of(["see ", ours("plan")])])


@pytest.mark.parametrize(
    ("reason", "text", "short"),
    [
        (reason_from("a", "", "kubectl get pods"), "a; kubectl get pods", "a; kubectl get pods"),
        (
            reason_from(FAILURE, "b"),
            f"n is cordoned; uncordon it: {COMMAND}; b",
            "n is cordoned; uncordon it: …",
        ),
        (reason_from(QUOTING), "a; see `replace-etcd plan`", "a; see …"),
        (
            reason_from(Restoration("undone", [FAILURE])),
            f"undone, but: n is cordoned; uncordon it: {COMMAND}",
            "undone, but: n is cordoned; uncordon it: …",
        ),
        (
            reason_from(REFUSAL),
            f"refused by the preflight: node: n is cordoned (uncordon it: {COMMAND})",
            "node: n is cordoned (uncordon it: …",
        ),
        (
            as_reason(Situation.of(FAILURE, stays=["b"])),
            f"n is cordoned\nuncordon it:\n{COMMAND}\nb",
            "n is cordoned\nuncordon it…",
        ),
    ],
)
def test_reason_is_published_whole_and_shortened_before_its_first_command(reason, text, short):
    sent = ReplicaEvent(run_id="r", event="held", reason=reason)
    received = ReplicaEvent.model_validate_json(sent.model_dump_json())
    assert sent.model_dump()["reason"] == received.reason == text
    assert wording_of(received.reason).short == short


def test_reason_without_a_command_is_stored_once():
    sent = ReplicaEvent(run_id="r", event="held", reason=reason_from("a", Failure(cause="b")))
    assert sent.model_dump(mode="json") == {"run_id": "r", "event": "held", "reason": "a; b"}


def test_truncated_reason_never_shows_the_start_of_a_command():
    reason = reason_from(REFUSAL)
    for length in range(len(reason)):
        cut = truncated(reason, length)
        assert cut == f"{reason[:length]}…"
        assert abridged(cut) == f"{reason[: min(length, reason.index(COMMAND))]}…"
