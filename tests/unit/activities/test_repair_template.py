"""A run edits only the template that its plan has seen, and a rollback keeps only a change that has helped."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from activities.recovery import repair_template
from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.kubernetes.shapes.template_edits import applied, differences, setting
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.repair import Repair, Space
from replace_etcd.recovery import planned_template
from replace_etcd.recovery.repair.verdicts import edits_to_make, has_change_helped, why_suspensions_stay
from tests.support.doubles.three_pods import FakeAdminCluster
from tests.unit.diagnosis.installed import Installed, serves

STATEFUL_SET = StatefulSet({"spec": {"replicas": 3, "template": {}}, "status": {"updateRevision": "new"}})


def state_with(**states):
    """The named pods have the change, and each `serves`, only `runs`, or `crashes`."""
    pod = Pod({"metadata": {"labels": {"controller-revision-hash": "new"}}})
    return SimpleNamespace(
        stateful_set=STATEFUL_SET,
        pods=dict.fromkeys(states, pod),
        serves=lambda name: states[name] == "serves",
        runs=lambda name: states[name] != "crashes",
    )


@pytest.mark.parametrize(
    ("states", "served", "stays"),
    [
        ({"failed": "serves"}, [], True),
        ({"failed": "runs"}, [], False),
        ({"failed": "crashes"}, ["failed"], False),
        ({"failed": "serves", "other": "runs"}, ["failed"], False),
        (
            {"failed": "runs", "other": "runs"},
            ["failed", "other"],
            True,
        ),  # the quorum is lost for another reason
        ({"failed": "serves", "other": "crashes"}, ["failed", "other"], False),
        ({"failed": "serves", "other": "serves", "last": "crashes"}, ["failed", "other"], True),
    ],
)
def test_a_change_stays_while_the_members_that_have_served_with_it_run(states, served, stays):
    repair = Repair(sentence="use another image", failed=["failed"], served=served)
    assert has_change_helped(repair, state_with(**states)) is stays


ETCD = ["spec", "containers", "etcd"]
LOW, HIGH, BY_HAND = (f"--quota-backend-bytes={size}" for size in (16, 32, 64))
PROBE = {"tcpSocket": {"port": 2379}}


def planned(**fields):
    """Return an etcd, and the target of a repair that replaces its flag and its image, and adds a probe."""
    etcd = Installed(args=[LOW])
    template = etcd.stateful_set["spec"]["template"]
    edits = setting(template, ETCD, etcd.container | {"args": [HIGH], "image": "ours", "startupProbe": PROBE})
    target = RecoveryTarget.model_construct(
        container="etcd", repair=Repair(sentence="", edits=edits, **fields)
    )
    return etcd, planned_template.with_planned_template(target, etcd.observation(serves())).value


@pytest.mark.parametrize(
    ("change", "is_planned"),
    [
        ({}, True),
        ({"args": [HIGH], "image": "ours", "startupProbe": PROBE | {"periodSeconds": 10}}, True),
        ({"args": [BY_HAND]}, False),
        ({"args": [BY_HAND, LOW]}, False),
        ({"image": "theirs"}, False),
        ({"env": []}, False),
    ],
)
async def test_template_that_somebody_has_changed_is_not_edited(monkeypatch, change, is_planned):
    etcd, target = planned()
    patch = AsyncMock(side_effect=lambda *_, change, found: change(found))
    monkeypatch.setattr(repair_template, "guarded_patch", patch)
    monkeypatch.setattr(
        repair_template, "read_stateful_set", AsyncMock(return_value=etcd.change(**change).stateful_set)
    )
    monkeypatch.setattr(repair_template, "until_observed", AsyncMock())
    target = target.model_copy(update={"stateful_set": "etcd", "user_cluster": "tenant"})
    with nullcontext() if is_planned else pytest.raises(PreconditionFailed, match="changed the pod template"):
        await repair_template.RepairTemplateActivities(FakeAdminCluster().tools())._edit(
            None, target, [], [], is_strict=True
        )


@pytest.mark.parametrize(("found", "left"), [([HIGH], [LOW]), ([LOW], [LOW]), ([BY_HAND], [BY_HAND])])
def test_rollback_adds_no_second_flag(found, left):
    undoing = [edit.inverse for edit in reversed(differences({"args": [LOW]}, {"args": [HIGH]}))]
    assert applied({"args": found}, edits_to_make({"args": found}, undoing, is_strict=False)) == {
        "args": left
    }


@pytest.mark.parametrize(
    ("refusals", "stays"), [([""], True), (["quota", ""], False), (["policy", "policy"], True)]
)
async def test_change_that_has_helped_does_not_stay_if_it_keeps_a_pod_from_being_created(
    monkeypatch, refusals, stays
):
    etcd, target = planned(is_final=True)
    monkeypatch.setattr(repair_template, "why_not_admitted", AsyncMock(side_effect=refusals))
    edits, _ = await repair_template.RepairTemplateActivities(FakeAdminCluster().tools())._edits_that_stay(
        etcd, target
    )
    assert bool(edits) is stays


@pytest.mark.parametrize(
    ("is_stopped", "is_readable", "revision"), [(True, True, "r1"), (True, False, "r2"), (False, True, "r2")]
)
async def test_stopped_members_start_from_the_planned_revision(
    monkeypatch, is_stopped, is_readable, revision
):
    etcd, target = planned()
    etcd.change(args=[BY_HAND])
    monkeypatch.setattr(planned_template, "is_stopped_by_recovery", lambda _: is_stopped)
    monkeypatch.setattr(
        planned_template, "read_revisions", AsyncMock(return_value=etcd.revisions if is_readable else [])
    )
    found, note = await planned_template.for_stopped_members(Mock(), etcd.stateful_set, target)
    assert (found["status"]["updateRevision"], "without that change" in note) == (revision, revision == "r1")


@pytest.mark.parametrize(
    ("fields", "size", "state", "why"),
    [
        ({}, 100, "serves", ""),
        ({}, 100, "runs", "etcd is not healthy"),
        ({"down": ["last"]}, 80, "serves", "last can raise the alarm again"),
        ({"down": ["last"]}, None, "serves", "last can raise the alarm again"),
        ({"down": ["last"]}, 79, "serves", ""),
        ({"down": ["last"], "space": None}, 100, "serves", ""),
    ],
)
def test_suspensions_stay_while_a_member_that_has_returned_is_full(fields, size, state, why):
    repair = Repair(**{"sentence": "", "space": Space(quota=100)} | fields)
    seen = state_with(last=state)
    seen.serving, seen.has_alarm = Mock(statuses={"last": Mock(db_size=size)} if size else {}), False
    assert why_suspensions_stay(repair, seen, ["last"]) == why
