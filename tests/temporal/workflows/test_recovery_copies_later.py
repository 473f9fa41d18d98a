"""A recovery copies the source's snapshot to the worker once etcd serves again."""

import pytest

from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import SnapshotTaken, SnapshotToCopy
from tests.support.scripted.scripted_recovery import PODS, SNAPSHOT, ended, script_recovery

pytestmark = pytest.mark.tier("ci")

HOLDER = "recovery-pod-2"


def script_later_copy(script, **of_source):
    """The examination leaves the snapshot in a recovery Pod."""
    script_recovery(script)
    examined = script.answers["examine_data"]
    source = examined.target.member(PODS[2]).model_copy(update=of_source)
    target = examined.target.with_members([source]).model_copy(
        update={"copies_later": True, "source_pod": PODS[2]}
    )
    place = {"pod": HOLDER, "pod_uid": "uid", "containers": ["shell"], "path_in_pod": "/source.db"}
    to_copy = SnapshotToCopy(user_cluster=target.user_cluster, snapshot=SNAPSHOT, **place)
    script.answers |= {
        "examine_data": examined.model_copy(update={"target": target, "to_copy": to_copy}),
        "restore_beside_old_data": examined.model_copy(update={"target": target}),
        "copy_snapshot": SnapshotTaken(snapshot=SNAPSHOT),
    }


async def test_a_failed_copy_is_a_warning(scripted, script):
    script_later_copy(script)
    script.fail("copy_snapshot")
    result = await ended(scripted)
    assert (result.outcome, result.snapshot) == (Outcome.RECOVERED, None)
    assert "was not copied: copy_snapshot went wrong" in result.reason
    assert script.calls[-2:] == ["delete_recovery_pods", "delete_recovery_record"]


@pytest.mark.parametrize("limit", ["is_exclusive", "admits_one_pod"])
async def test_the_member_gets_a_volume_that_it_cannot_share_with_the_copy(scripted, script, limit):
    script_later_copy(script, **{limit: True})
    result = await ended(scripted)
    assert "copy_snapshot" not in script.calls
    assert not script.inputs["delete_recovery_pods"].get("spared")
    assert result.outcome is Outcome.RECOVERED
    assert f"was not copied: {PODS[2]} cannot share" in result.reason
