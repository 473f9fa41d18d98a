"""Which pods the plan evicts, and how the preflight treats the API server's answer to a dry run of an eviction."""

import pytest

from replace_etcd.cluster import POD, Eviction, Object
from replace_etcd.models.plan import Findings, Verdict
from replace_etcd.models.request import PdbMode, ReplacementRequest
from replace_etcd.preflight.pods import drain
from replace_etcd.preflight.pods.drain import check_drain, check_eviction
from replace_etcd.preflight.state import PreflightState
from tests.support import stateful_sets
from tests.support.scripted_etcd import ScriptedEtcd
from tests.unit.preflight.planning import look_around

UNDECIDED = Eviction(admitted=False, status=429, reason="is still being processed", undecided=True)
NO_ROOM = Eviction(admitted=False, status=429, reason="needs 2 healthy pods and has 1 currently")
ADMITTED = Eviction(admitted=True)


class Evictions(ScriptedEtcd):
    """An API server that gives these answers to dry runs of an eviction, and then repeats the last answer."""

    def __init__(self, *answers: Eviction) -> None:
        super().__init__()
        self.answers = list(answers)

    async def evict(self, namespace: str, pod: str, *, uid: str, dry_run: bool) -> Eviction:
        assert dry_run
        return self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]


@pytest.mark.parametrize(
    ("answers", "verdict"),
    [
        ((ADMITTED,), Verdict.OK),
        ((UNDECIDED, UNDECIDED, ADMITTED), Verdict.OK),
        ((UNDECIDED, NO_ROOM, ADMITTED), Verdict.REFUSE),
        ((UNDECIDED,), Verdict.REFUSE),
    ],
)
async def test_with_the_pdb_kept_only_a_denial_by_the_pdb_refuses(
    answers: tuple[Eviction, ...], verdict: Verdict, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A crash-looping pod may change while the API server evaluates its eviction; that is not a refusal."""
    monkeypatch.setattr(drain, "ASK_AGAIN_SECONDS", 0)
    request = ReplacementRequest(user_cluster="user-cluster-1", pod_disruption_budget=PdbMode.KEEP)
    state = PreflightState(Evictions(*answers).tools(), request, Findings())
    state.replica, state.pdb = "kube-etcd-1", {"metadata": {"name": "kube-etcd-pdb"}}
    state.pods = {"kube-etcd-1": {"metadata": {"uid": "uid-1"}}}
    await check_eviction(state)
    assert [check.verdict for check in state.findings.checks] == [verdict]


@pytest.mark.parametrize(
    ("made", "evicted"),
    [
        (stateful_sets.KUBECEPTION, ["web-1"]),
        (stateful_sets.KAMAJI, []),
        (stateful_sets.BITNAMI, []),
        (stateful_sets.stateful_set("db"), []),
    ],
)
async def test_by_default_the_node_is_drained_only_for_kubeception(made: Object, evicted: list[str]) -> None:
    """Other products share their nodes: only the failed pod is evicted, which is not part of the drain."""
    cluster, failed = Evictions(ADMITTED), f"{made['metadata']['name']}-1"
    for name in (failed, "web-1"):
        owners = [{"kind": "ReplicaSet", "name": "web", "controller": True}]
        metadata = {"name": name, "namespace": "tenant", "uid": f"uid-{name}", "ownerReferences": owners}
        cluster.objects[POD.plural, name] = {"metadata": metadata, "spec": {"containers": []}}
    state = PreflightState(cluster.tools(), ReplacementRequest(user_cluster="tenant"), Findings())
    state.stateful_set, state.replica, state.node = made, failed, {"metadata": {"name": "node-2"}}
    state.pods = {failed: cluster.objects[POD.plural, failed]}
    await check_drain(await look_around(state))
    assert [pod.name for pod in state.drained if pod.evict] == evicted
    assert not state.findings.refused
