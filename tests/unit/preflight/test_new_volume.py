"""The check, before the member is removed, that a replica on a dead node can start elsewhere with a new volume."""

from datetime import timedelta
from typing import Any, cast

import pytest

from replace_etcd.cluster import CLAIM as CLAIMS
from replace_etcd.cluster import CONFIG_MAP, STORAGE_CLASS, VOLUME, Object
from replace_etcd.kubernetes.placement.binding import NO_PROVISIONER
from replace_etcd.models.free_volumes import VolumeDemand, has_room
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Findings, Resume, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.stages import check_new_volume
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.storage.new_volume import claim_being_left
from tests.support.records import NOW, record
from tests.support.script import TARGET
from tests.support.scripted_etcd import ScriptedEtcd

CLAIM = "data-kube-etcd-1"
PLACE: Object = {"metadata": {"name": "node-3", "labels": {"kubernetes.io/hostname": "node-3"}}, "spec": {}}


def disk(host: str, size: str = "10Gi", **spec: object) -> Object:
    on = {"key": "kubernetes.io/hostname", "operator": "In", "values": [host]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [on]}]}}
    offered = {"capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local"}
    return {
        "metadata": {"name": f"{host}-{size}"},
        "spec": {**offered, "nodeAffinity": affinity, **spec},
        "status": {"phase": "Available"},
    }


def lost(
    *, provisioner: str, disks: list[Object], template: str = "data", consent: bool = True
) -> PreflightState:
    """Return the state for a replica whose volume is on a node that is not Ready."""
    etcd = ScriptedEtcd()
    etcd.objects = {(VOLUME.plural, str(number)): found for number, found in enumerate(disks)}
    etcd.objects[STORAGE_CLASS.plural, "local"] = {
        "provisioner": provisioner,
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    request = ReplacementRequest(user_cluster="user-cluster-1", new_volume=consent)
    state = PreflightState(etcd.tools(), request, Findings(), node_ready=False, replica="kube-etcd-1")
    state.node = {"metadata": {"name": "node-2"}}
    wanted = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    templates = [{"metadata": {"name": template}, "spec": {**wanted, "storageClassName": "local"}}]
    state.stateful_set = {"spec": {"volumeClaimTemplates": templates}}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": CLAIM}}]
    state.pods = {"kube-etcd-1": {"spec": {"volumes": volumes}}}
    state.claim = {"metadata": {"name": CLAIM, "uid": "old"}, "spec": {"volumeName": "pv"}}
    return state


async def test_without_new_volume_the_plan_warns_and_suggests_the_option() -> None:
    state = lost(provisioner="disks.example", disks=[], consent=False)
    await check_new_volume(state, [PLACE])
    (check,) = state.findings.checks
    assert (check.verdict, state.volume_to_leave) == (Verdict.WARN, "")
    assert "only node-2, which is not Ready, can use PersistentVolume pv" in check.evidence
    assert "--new-volume" in check.way_out


@pytest.mark.parametrize(
    ("provisioner", "disks"),
    [("disks.example", []), ("kubernetes.io/no-provisioner", [disk("node-1"), disk("node-3", "10240Mi")])],
)
async def test_with_new_volume_the_old_volume_is_left_behind(provisioner: str, disks: list[Object]) -> None:
    state = lost(provisioner=provisioner, disks=disks)
    await check_new_volume(state, [PLACE])
    assert (state.findings.refused, state.volume_to_leave, state.drains_node) == (False, "pv", False)


@pytest.mark.parametrize(
    "taken", [disk("node-1"), disk("node-3", "9Gi"), disk("node-3", claimRef={"name": CLAIM})]
)
async def test_new_volume_is_refused_if_no_free_volume_fits(taken: Object) -> None:
    state = lost(provisioner="kubernetes.io/no-provisioner", disks=[taken])
    await check_new_volume(state, [PLACE])
    assert (
        "no PersistentVolume of class 'local' with 10Gi is free on node-3"
        in state.findings.checks[0].evidence
    )
    assert (state.findings.refused, state.volume_to_leave) == (True, "")


async def test_new_volume_is_refused_without_another_node_or_a_claim_template() -> None:
    state = lost(provisioner="disks.example", disks=[])
    await check_new_volume(state, [])
    assert "no other node can take the pod" in state.findings.checks[0].evidence
    state = lost(provisioner="disks.example", disks=[], template="other")
    await check_new_volume(state, [PLACE])
    assert "has no template" in state.findings.checks[0].evidence


async def test_interrupted_new_volume_run_resumes_without_the_option() -> None:
    """The run may have deleted the claim already, so a claim with the same name and another UID is kept."""
    state = lost(provisioner="disks.example", disks=[], consent=False)
    target = TARGET.model_copy(update={"volume_to_leave": "pv", "claim_uid": "old"})
    state.record = record(Phase.CLEANING, target=target)
    assert claim_being_left(state) == ""  # the member is still listed
    state.resume = Resume(step=Phase.CLEANING, why="a test")
    await check_new_volume(state, [PLACE])
    assert state.volume_to_leave == "pv"
    state.claim["metadata"]["uid"], state.volume_to_leave = "new", ""
    await check_new_volume(state, [PLACE])
    assert state.volume_to_leave == ""


def objects_of(state: PreflightState) -> dict[tuple[str, str], Object]:
    return cast(ScriptedEtcd, state.tools.cluster).objects


ELSEWHERE = [{"matchLabelExpressions": [{"key": "kubernetes.io/hostname", "values": ["node-9"]}]}]


@pytest.mark.parametrize(
    ("of_class", "of_claim", "disks", "verdict", "words"),
    [
        ({}, {"selector": {"matchLabels": {"a": "b"}}}, [disk("node-3")], Verdict.REFUSE, "with a selector"),
        ({}, {"volumeName": "pv"}, [], Verdict.REFUSE, "accepts no other"),
        ({}, {"storageClassName": None}, [], Verdict.WARN, "gets the default StorageClass"),
        ({"allowedTopologies": ELSEWHERE}, {}, [], Verdict.REFUSE, "allowedTopologies"),
        ({"allowedTopologies": ELSEWHERE}, {}, [disk("node-3")], Verdict.OK, "gets a new volume"),
        ({"volumeBindingMode": "Immediate"}, {}, [], Verdict.WARN, "without regard to the pod"),
        (
            {"volumeBindingMode": "Immediate"},
            {},
            [disk("node-2"), disk("node-3")],
            Verdict.REFUSE,
            "node-2-10Gi",
        ),
    ],
)
async def test_provisioner_does_not_guarantee_a_usable_volume(
    of_class: Object, of_claim: Object, disks: list[Object], verdict: Verdict, words: str
) -> None:
    state = lost(provisioner="disks.example", disks=disks)
    objects_of(state)[STORAGE_CLASS.plural, "local"] |= of_class
    state.stateful_set["spec"]["volumeClaimTemplates"][0]["spec"] |= of_claim
    state.claim["spec"]["storageClassName"] = "local"
    await check_new_volume(state, [PLACE])
    (check,) = state.findings.checks
    assert check.verdict is verdict
    assert words in check.evidence


@pytest.mark.parametrize(
    ("free", "minutes_later", "phase", "left"),
    [(1, -1, Phase.HELD, 0), (1, 1, Phase.HELD, 1), (1, 1, Phase.CLEANING, 0), (2, -1, Phase.HELD, 1)],
)
async def test_free_volume_is_not_counted_for_two_running_replacements(
    monkeypatch: pytest.MonkeyPatch, free: int, minutes_later: int, phase: Phase, left: int
) -> None:
    """The other replacement has precedence if it began earlier, or has removed its member."""
    theirs = disk("node-2", claimRef={"namespace": "other", "name": "theirs", "uid": "u"})
    theirs["status"]["phase"] = "Bound"
    state = lost(
        provisioner=NO_PROVISIONER, disks=[theirs, disk("node-3"), disk("node-3", "11Gi")][: 1 + free]
    )
    template = state.stateful_set["spec"]["volumeClaimTemplates"][0]
    claim = {"metadata": {"namespace": "other", "name": "theirs"}, "spec": template["spec"]}
    objects_of(state)[CLAIMS.plural, "theirs"] = claim
    target = TARGET.model_copy(update={"volume_to_leave": theirs["metadata"]["name"]})
    records = {
        state.namespace: record(Phase.HELD, started_at=NOW),
        "other": record(phase, target=target, started_at=NOW + timedelta(minutes=minutes_later)),
    }
    get = state.tools.cluster.get

    async def get_with_records(kind: Any, name: str, namespace: str = "") -> Object | None:
        return (
            {"data": records[namespace].to_data()} if kind == CONFIG_MAP else await get(kind, name, namespace)
        )

    monkeypatch.setattr(state.tools.cluster, "get", get_with_records)
    await check_new_volume(state, [PLACE])
    assert (len(state.free_volumes), state.findings.refused) == (left, not left)
    assert ("the replacement of other needs a new volume" in state.findings.checks[0].evidence) == (not left)


@pytest.mark.parametrize(
    ("new", "earlier", "fits"),
    [
        ("a", ["a"], False),
        ("a", ["b"], True),
        ("ab", ["ab"], True),
        ("ab", ["a"], False),
        ("c", ["a", "a"], True),
    ],
)
def test_no_replica_may_take_the_last_volume_of_another(new: str, earlier: list[str], fits: bool) -> None:
    assert has_room(VolumeDemand(volumes=[*new]), [VolumeDemand(volumes=[*each]) for each in earlier]) is fits
