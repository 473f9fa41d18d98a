"""The examination in our Pod lets the wipe delete old data only if nobody can need that data any more."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from replace_etcd.etcd.histories import Relation
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models import changed
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.errors import NoProgress, PreconditionFailed, SnapshotRefused
from replace_etcd.models.steps import DataCompared
from replace_etcd.recovery.restore.only_copy import JudgedVolume
from replace_etcd.replacement.preflight.wipe import VolumeTrial
from replace_etcd.replacement.utility import examination
from tests.support.scripted.script import TARGET
from tests.unit.diagnosis.examples import compared

POD = Pod({"metadata": {"name": "etcd-utility-1", "uid": "uid"}})
LARGE = changed(TARGET, database_bytes=10**9)
AT_THE_ROOT = {"joins_by_itself": True, "data_path": "."}
WITHOUT_A_PLACE = pytest.mark.parametrize(
    ("has_room", "fields"),
    [(False, {}), (True, AT_THE_ROOT), (True, {"pod_volume": EmptyDir(name="data")})],
    ids=["little room", "a start script", "emptyDir"],
)


@pytest.fixture
def volume(monkeypatch):
    """Stand in for what the Pod and the members answer."""
    copy = Mock(make=AsyncMock(return_value="host:/copy"))
    compare = AsyncMock(return_value=DataCompared(is_equal=True))
    monkeypatch.setattr(examination, "OldDataCopy", lambda *_: copy)
    monkeypatch.setattr(examination, "compare_pods", compare)
    monkeypatch.setattr(examination.ContainerTrials, "_last_start", AsyncMock(return_value=[]))

    async def examine(target, *, has_room=True, relation=Relation.BEHIND):
        trial = VolumeTrial([], "7", has_room_to_keep=has_room, has_room_to_defragment=has_room)
        found = JudgedVolume(compared(target.replica, relation).comparison, [])
        monkeypatch.setattr(examination, "try_volume", AsyncMock(return_value=trial))
        monkeypatch.setattr(examination, "compare_with_survivors", AsyncMock(return_value=found))
        return await examination.ContainerTrials(Mock()).of(target, POD, "run")

    return SimpleNamespace(examine=examine, compare=compare, copy=copy.make)


@pytest.mark.parametrize("has_room", [True, False])
async def test_proved_data_of_a_small_etcd_is_deleted_at_once(volume, has_room):
    ready = await volume.examine(TARGET, has_room=has_room)
    assert (ready.sets_aside, ready.keeps_history, volume.compare.called) == (False, False, False)


@pytest.mark.parametrize("is_removed", [False, True])
async def test_proved_data_of_a_large_etcd_is_set_aside_and_the_removal_waits_for_nothing(volume, is_removed):
    ready = await volume.examine(changed(LARGE, is_removed=is_removed))
    assert (ready.sets_aside, volume.compare.called) == (True, False)


@pytest.mark.parametrize(
    ("fields", "relation"), [({}, Relation.UNKNOWN), ({"volume_to_leave": "pv"}, Relation.BEHIND)]
)
async def test_data_that_stays_for_good_waits_for_no_comparison(volume, fields, relation):
    ready = await volume.examine(changed(LARGE, **fields), relation=relation)
    assert (ready.sets_aside, volume.compare.called) == (False, False)


@WITHOUT_A_PLACE
async def test_without_a_place_the_survivors_are_compared_first(volume, has_room, fields):
    ready = await volume.examine(changed(LARGE, **fields), has_room=has_room)
    assert (ready.sets_aside, volume.compare.call_args.args[2]) == (False, ["kube-etcd-0", "kube-etcd-2"])


@WITHOUT_A_PLACE
@pytest.mark.parametrize(
    "result", [DataCompared(difference="a reason"), DataCompared(why_incomplete="a reason")]
)
@pytest.mark.parametrize(("is_removed", "error"), [(False, PreconditionFailed), (True, NoProgress)])
async def test_without_a_place_only_equal_survivors_let_the_run_continue(
    volume, has_room, fields, result, is_removed, error
):
    volume.compare.return_value = result
    with pytest.raises(error, match="a reason"):
        await volume.examine(changed(LARGE, is_removed=is_removed, **fields), has_room=has_room)


@pytest.mark.parametrize(("has_room", "fields"), [(False, {}), (True, AT_THE_ROOT)])
async def test_unproved_data_without_a_place_is_copied_or_the_run_is_refused(volume, has_room, fields):
    target = changed(TARGET, **fields)
    ready = await volume.examine(target, has_room=has_room, relation=Relation.UNKNOWN)
    assert ready.copy_of_old_data == "host:/copy"
    volume.copy.side_effect = SnapshotRefused("the disk is full")
    with pytest.raises(PreconditionFailed, match=r"the disk is full; start again with --source kube-etcd-0"):
        await volume.examine(target, has_room=has_room, relation=Relation.UNKNOWN)
    chosen = await volume.examine(changed(target, source="kube-etcd-0"), has_room=has_room)
    assert (chosen.copy_of_old_data, chosen.keeps_history) == ("", False)
