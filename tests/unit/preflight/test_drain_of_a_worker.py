"""A drain never evicts a worker, so a worker's pod on the node is a reason to refuse the drain."""

import pytest

from replace_etcd.kubernetes.edits.drain import LABELS, drain_verdicts
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.plan import Verdict
from replace_etcd.preflight.pods.drain import check_drain
from tests.support.etcd.scripted_etcd import ScriptedEtcd


@pytest.mark.parametrize(("owner", "verdict"), [("ReplicaSet", Verdict.REFUSE), ("DaemonSet", Verdict.OK)])
async def test_worker_stops_the_drain_unless_its_pod_would_stay_anyway(owner, verdict):
    metadata = {"name": "worker-1", "namespace": "ops", "uid": "u", "labels": LABELS}
    metadata["ownerReferences"] = [{"kind": owner, "name": "worker", "controller": True}]
    pod = Pod({"metadata": metadata, "spec": {"containers": []}, "status": {"phase": "Running"}})
    tools = ScriptedEtcd().tools()
    drained, _ = await drain_verdicts(tools, [pod], delete_emptydir_data=False, force=False, skip=set())
    check = check_drain(drained, [], {}, "worker-1")
    assert (check.verdict, "own pod" in check.evidence) == (verdict, verdict is Verdict.REFUSE)
