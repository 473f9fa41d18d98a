"""A result names a member that has gone down meanwhile apart, and offers no snapshot that is gone."""

import pytest
from temporalio.exceptions import ApplicationError

from replace_etcd.models.failure import Failure
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import EtcdNow, Outcome, Snapshot
from replace_etcd.models.steps import MemberRemoved, MembersSeen, RemovalSettled, SnapshotTaken, StepResult
from tests.support.remedies.commands import check_of
from tests.support.scripted.script import VOTERS

pytestmark = pytest.mark.tier("ci")

SNAPSHOT = Snapshot(host="worker", path="/snapshots/a.db", size=1, sha256="0", revision=5)
GONE = ApplicationError("the snapshot is gone", type="SnapshotGone")


async def test_survivor_that_has_gone_down_is_another_problem_with_its_next_step(scripted):
    counted = EtcdNow(voters=3, healthy=2, failed={"kube-etcd-0": "does not answer"})
    failure = Failure(
        cause="kube-etcd-0 cannot pull its image", remedies=[Remedy.of("roll the template back")]
    )
    diagnosed = counted.model_copy(update={"failure": failure})
    scripted.script.answers["verify_replacement"] = MembersSeen(members=VOTERS, etcd=diagnosed)
    scripted.script.answers["delete_replacement_record"] = StepResult(etcd=counted)
    result = await scripted.run()
    assert (result.outcome, result.reason) == (Outcome.REPLACED, f"another problem: {failure}")
    assert (result.situation.cause, result.situation.remedy) == ("", failure.remedies)
    assert result.situation.stays == [f"another problem: {failure.cause}"]

    scripted.script.answers["delete_replacement_record"] = StepResult(etcd=EtcdNow(voters=3, healthy=3))
    assert (await scripted.run()).reason == ""


def with_snapshot(script):
    script.answers["take_snapshot"] = SnapshotTaken(snapshot=SNAPSHOT)
    script.answers["settle_removal"] = RemovalSettled(may_be_sent=False)
    return script


async def test_snapshot_that_is_gone_is_taken_again(scripted):
    script = with_snapshot(scripted.script)
    script.errors["remove_member"] = GONE
    result = await scripted.run()
    assert (result.outcome, result.snapshot, script.calls.count("take_snapshot")) == (
        Outcome.REPLACED,
        SNAPSHOT,
        2,
    )
    removal = script.inputs["remove_member"]
    assert (removal["snapshot"]["path"], removal["is_snapshot_retaken"]) == (SNAPSHOT.path, True)


async def test_loss_after_the_removal_is_a_warning(scripted):
    script = with_snapshot(scripted.script)
    script.answers["remove_member"] = MemberRemoved(members=VOTERS, snapshot_loss="the snapshot is gone")
    result = await scripted.run()
    assert (result.snapshot, result.reason) == (None, "warning: the snapshot is gone")
    assert check_of(result.plan, "snapshot").evidence == "the snapshot is gone"


async def test_loss_before_the_end_is_a_warning(scripted):
    script = with_snapshot(scripted.script)
    script.answers["verify_replacement"] = MembersSeen(members=VOTERS, snapshot_loss="the snapshot is gone")
    result = await scripted.run()
    assert (result.snapshot, result.reason) == (None, "warning: the snapshot is gone")
    assert script.inputs["verify_replacement"]["snapshot"]["path"] == SNAPSHOT.path


async def test_snapshot_that_cannot_be_found_is_named_with_a_warning(scripted):
    script = with_snapshot(scripted.script)
    script.answers["verify_replacement"] = MembersSeen(members=VOTERS, snapshot_doubt="it cannot be found")
    result = await scripted.run()
    assert (result.snapshot.path, result.reason) == (SNAPSHOT.path, "warning: it cannot be found")
    assert check_of(result.plan, "snapshot").evidence == "it cannot be found"
    assert (SNAPSHOT.caveat, result.snapshot.caveat) == ("", ", if that file still exists")
