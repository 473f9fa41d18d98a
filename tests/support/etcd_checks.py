"""Runs the preflight's etcd checks against a scripted or a loopback etcd."""

from typing import Any

from temporalio.testing import ActivityEnvironment

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.pod_template import find_flag
from replace_etcd.models.plan import Findings
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.steps import StepResult
from replace_etcd.observation.observe import WaitLimits
from replace_etcd.preflight.etcd import check_etcd
from replace_etcd.preflight.members.cause import check_silence
from replace_etcd.preflight.members.survivors import check_survivors
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.gather import gather
from replace_etcd.step import step
from tests.support.scripted_etcd import NAMES, ScriptedEtcd

NO_WAITS = WaitLimits(answer=5, slow_answer=10, pause=0)
"""A scripted cluster does not change by itself."""
NAMESPACE = "user-cluster-1"
INITIAL = ",".join(f"{name}=https://{name}:2380" for name in NAMES)


def deploy(etcd: ScriptedEtcd, initial_cluster: str = INITIAL, env: tuple[Object, ...] = ()) -> Object:
    """Add the StatefulSet's pods to the admin cluster, and return the StatefulSet. Only the second pod is not Ready."""
    args = ["--cert-file=/c/etcd.crt", f"--initial-cluster={initial_cluster}", "--initial-cluster-state=new"]
    container = {"name": "kube-etcd", "image": "etcd", "args": args, "env": list(env)}
    volumes = [{"name": "certificates", "secret": {"secretName": "kube-etcd-certs"}}]
    spec = {"containers": [container], "nodeName": "node", "volumes": volumes}
    owner = {"kind": "StatefulSet", "name": "kube-etcd", "uid": "uid-set", "controller": True}
    running = {"name": "kube-etcd", "state": {"running": {"startedAt": "2020-01-01T00:00:00Z"}}}
    for name in NAMES:
        ready = {"type": "Ready", "status": str(name != NAMES[1])}
        etcd.objects["pods", name] = {
            "metadata": {
                "name": name,
                "namespace": NAMESPACE,
                "uid": f"uid-{name}",
                "ownerReferences": [owner],
            },
            "spec": spec,
            "status": {"phase": "Running", "containerStatuses": [running], "conditions": [ready]},
        }
    return {
        "metadata": {"name": "kube-etcd", "namespace": NAMESPACE, "uid": "uid-set"},
        "spec": {
            "replicas": 3,
            "serviceName": "kube-etcd",
            "selector": {"matchLabels": {}},
            "template": {"metadata": {}, "spec": spec},
        },
    }


async def check(
    etcd: ScriptedEtcd, stateful_set: Object, *, dry_run: bool = False, **settings: Any
) -> PreflightState:
    """Run the etcd checks as the preflight step does."""
    request = ReplacementRequest(user_cluster=NAMESPACE, dry_run=dry_run)
    state = PreflightState(etcd.tools(**settings), request, Findings(), stateful_set, container="kube-etcd")
    state.flag = find_flag(stateful_set["spec"]["template"]["spec"], state.container)
    state.pods = {name: etcd.objects["pods", name] for name in NAMES}

    @step(attempt=60)
    async def activity() -> StepResult:
        async with state.clean_up:
            await check_etcd(state)
            if state.findings.may_go_on:
                await gather(check_silence(state), check_survivors(state))
        return StepResult()

    await ActivityEnvironment().run(activity)
    return state


def refusals(state: PreflightState) -> dict[str, str]:
    """Return the evidence and the remedy of each refusal, by the name of its check."""
    return {
        each.name: f"{each.evidence} -> {each.way_out}"
        for each in state.findings.checks
        if each.verdict == "refuse"
    }
