"""After a workflow reset without a usable record, the survivors' member lists decide whether a rollback is possible."""

import pytest
from temporalio.testing import ActivityEnvironment

from activities.replacement.etcd_members import EtcdMemberActivities
from replace_etcd.etcd import removal
from replace_etcd.kubernetes.cluster import Object
from replace_etcd.kubernetes.record.config_map import new_record
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import EarlierChanges, Fence, StepInput
from replace_etcd.models.target import Survivor
from tests.support.etcd.scripted_etcd import ScriptedEtcd
from tests.support.scripted.script import TARGET

SURVIVORS = [Survivor(pod=f"kube-etcd-{n}", pod_uid="u", member_id=f"{10 + n:x}") for n in (0, 2)]
FAILED = TARGET.model_copy(update={"member_id": "b", "survivors": SURVIVORS})
STATEFUL_SET = ("statefulsets", "kube-etcd")


@pytest.fixture
def etcd(monkeypatch: pytest.MonkeyPatch) -> ScriptedEtcd:
    monkeypatch.setattr(removal, "LOST_SECONDS", 0.3)
    scripted = ScriptedEtcd()
    monkeypatch.setattr(removal, "ASKED_SECONDS", 1.0)
    scripted.objects[STATEFUL_SET] = stateful_set(FAILED.flag.existing, {"type": "OnDelete"})
    return scripted


def stateful_set(flag: str, strategy: dict[str, str], uid: str = FAILED.stateful_set_uid) -> Object:
    containers = [{"name": "kube-etcd", "args": ["etcd", "--name=x", "--data-dir=y", flag]}]
    spec = {"updateStrategy": strategy, "template": {"spec": {"containers": containers}}}
    return {"metadata": {"uid": uid}, "spec": spec}


FENCE = Fence(
    workflow_id="w", first_run_id="first", run_id="the-reset", generation=1, phase=Phase.ROLLING_BACK
)
INPUT = StepInput(target=FAILED, fence=FENCE)


async def recall(etcd: ScriptedEtcd) -> EarlierChanges:
    activity = EtcdMemberActivities(etcd.tools()).recall_what_was_begun
    done: EarlierChanges = await ActivityEnvironment().run(activity, INPUT)
    return done


async def test_rollback_is_possible_if_every_survivor_lists_the_member(etcd: ScriptedEtcd) -> None:
    assert (await recall(etcd)).can_roll_back


async def test_unlisted_member_counts_as_removed(etcd: ScriptedEtcd) -> None:
    for member in etcd.members:
        member.listed = [10, 12]
    recalled = await recall(etcd)
    assert (recalled.can_roll_back, recalled.is_removed, recalled.furthest) == (False, True, Phase.REMOVING)


@pytest.mark.parametrize("listed", [[10, 11, 12], [10, 12]])
async def test_survivors_take_precedence_over_a_recreated_record(
    etcd: ScriptedEtcd, listed: list[int]
) -> None:
    """Somebody deleted the record after the removal, and the reset run created a new record that shows no progress."""
    tools = etcd.tools()
    etcd.objects["configmaps", tools.settings.record] = new_record(tools, INPUT)
    for member in etcd.members:
        member.listed = listed
    recalled = await recall(etcd)
    assert (recalled.can_roll_back, recalled.is_removed) == (11 in listed, 11 not in listed)


@pytest.mark.parametrize("recreated", [False, True])
async def test_removal_is_unknown_if_a_survivor_does_not_answer(etcd: ScriptedEtcd, recreated: bool) -> None:
    tools = etcd.tools()
    if recreated:
        etcd.objects["configmaps", tools.settings.record] = new_record(tools, INPUT)
    etcd.members[2].answers = False
    recalled = await recall(etcd)
    assert (recalled.can_roll_back, recalled.is_removed) == (False, False)


async def test_briefly_unresponsive_survivor_is_queried_again(etcd: ScriptedEtcd) -> None:
    etcd.members[2].lost = 2
    assert (await recall(etcd)).can_roll_back


@pytest.mark.parametrize(
    "left",
    [
        {},
        {STATEFUL_SET: stateful_set(FAILED.flag.existing, {"type": "OnDelete"}, uid="another")},
        {STATEFUL_SET: stateful_set(FAILED.flag.original, FAILED.update_strategy)},
    ],
)
async def test_survivors_are_not_queried_if_the_stateful_set_has_no_edit(
    etcd: ScriptedEtcd, left: dict[tuple[str, str], Object]
) -> None:
    """The StatefulSet was never edited, is completely restored, or was re-created."""
    etcd.objects = left
    assert (await recall(etcd)).can_roll_back
    assert etcd.asked == []
