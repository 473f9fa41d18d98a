"""What is around a container: init containers, probes that restart it, variables and files by reference."""

from typing import Any

import pytest

from tests.lab.simulation.nodes import pods
from tests.support.lab.remote_exec import execute
from tests.support.lab.scratch_namespace import ScratchNamespace
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]

Json = dict[str, Any]
SCRATCH = {"volumes": [{"name": "scratch", "emptyDir": {}}]}
UP = "/tmp/up"  # noqa: S108 - the container's own
MOUNT = {"volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]}
DEAD = {"exec": {"command": ["false"]}, "periodSeconds": 1, "failureThreshold": 2}


def init(name: str, script: str) -> Json:
    return {"name": name, "image": "registry.example/x:1", "command": pods.shell(script), **MOUNT}


async def said(scratch: ScratchNamespace, *words: str) -> str:
    return (await execute(scratch.client, scratch.namespace, "p", *words)).stdout


async def test_init_containers_run_one_after_the_other_and_before_the_rest(scratch: ScratchNamespace) -> None:
    """One that fails is started again; until all have succeeded the pod is Pending and not Initialized."""
    fails_once = "test -e /scratch/tried || { touch /scratch/tried; exit 3; }; echo one >>/scratch/log"
    last = "until test -e /scratch/go; do sleep 0.1; done; echo two >>/scratch/log"
    inits = [init("one", fails_once), init("two", last)]
    await pods.create(scratch, container=MOUNT, initContainers=inits, **SCRATCH)

    def second_runs(pod: Json) -> bool:
        found = pod["status"].get("initContainerStatuses") or [{}, {}]
        return "running" in found[1].get("state", {})

    waiting = await scratch.until(second_runs, "pods", "p")
    first, _ = waiting["status"]["initContainerStatuses"]
    assert (first["restartCount"], first["state"]["terminated"]["exitCode"], first["ready"]) == (1, 0, True)
    assert waiting["status"]["phase"] == "Pending"
    assert pods.condition(waiting, "Initialized") == "False"
    assert pods.waiting_reason(waiting) == "PodInitializing"
    await execute(scratch.client, scratch.namespace, "p", "touch", "/scratch/go", container="two")
    ready = await scratch.until(pods.ready, "pods", "p")
    assert pods.condition(ready, "Initialized") == "True"
    assert await said(scratch, "cat", "/scratch/log") == "one\ntwo\n"


async def test_an_init_container_that_fails_ends_a_pod_that_is_never_restarted(
    scratch: ScratchNamespace,
) -> None:
    inits = [init("one", "exit 3")]
    await pods.create(scratch, initContainers=inits, restartPolicy="Never", **SCRATCH)
    await scratch.until(lambda pod: pod["status"].get("phase") == "Failed", "pods", "p")


async def test_a_liveness_probe_that_fails_restarts_the_container(scratch: ScratchNamespace) -> None:
    """SIGTERM first; a new run starts with a new count of failures."""
    await pods.create(scratch, container={"livenessProbe": DEAD})
    pod = await scratch.until(lambda pod: pods.restarts(pod) >= 2, "pods", "p")
    assert pods.container_status(pod)["lastState"]["terminated"]["exitCode"] == 0


async def test_a_container_that_ignores_sigterm_is_killed_after_the_grace_period_of_its_probe(
    scratch: ScratchNamespace,
) -> None:
    probe = {**DEAD, "terminationGracePeriodSeconds": 1}
    await pods.create(scratch, command=pods.STUBBORN, container={"livenessProbe": probe})
    pod = await scratch.until(lambda pod: pods.restarts(pod) >= 1, "pods", "p")
    assert pods.container_status(pod)["lastState"]["terminated"]["exitCode"] == 137


async def test_no_other_probe_counts_before_the_startup_probe_has_succeeded(
    scratch: ScratchNamespace,
) -> None:
    started = {"exec": {"command": ["test", "-e", UP]}, "periodSeconds": 5, "failureThreshold": 60}
    probes = {"startupProbe": started, "livenessProbe": {**DEAD, "failureThreshold": 1}}
    await pods.create(scratch, container=probes)
    pod = await scratch.until(
        lambda pod: bool(pods.container_status(pod).get("state", {}).get("running")), "pods", "p"
    )
    assert not pods.container_status(pod)["started"]
    assert not pods.ready(pod)
    await said(scratch, "touch", UP)
    await scratch.until(lambda pod: pods.restarts(pod) >= 1, "pods", "p")


async def test_a_startup_probe_that_never_succeeds_restarts_the_container(scratch: ScratchNamespace) -> None:
    await pods.create(scratch, container={"startupProbe": DEAD})
    await scratch.until(lambda pod: pods.restarts(pod) >= 1, "pods", "p")


async def test_variables_of_config_maps_and_secrets(scratch: ScratchNamespace) -> None:
    """`env` overrides `envFrom`, and a reference to a variable is not expanded in what comes from elsewhere."""
    sources = [{"prefix": "A_", "configMapRef": {"name": "settings"}}, {"secretRef": {"name": "secrets"}}]
    reference = {"configMapKeyRef": {"name": "settings", "key": "state"}}
    none = {"secretKeyRef": {"name": "secrets", "key": "none", "optional": True}}
    env = [
        *({"name": "A_token", "value": "mine"}, {"name": "STATE", "valueFrom": reference}),
        *({"name": "NONE", "valueFrom": none}, {"name": "BOTH", "value": "$(STATE) $(key)"}),
    ]
    await pods.create(scratch, container={"envFrom": sources, "env": env})
    await scratch.until(lambda pod: pods.waiting_reason(pod) == "CreateContainerConfigError", "pods", "p")
    data = {"state": "$(HOSTNAME)", "token": "theirs"}
    await scratch.create("configmaps", {"metadata": {"name": "settings"}, "data": data})
    await scratch.create("secrets", {"metadata": {"name": "secrets"}, "stringData": {"key": "text"}})
    await scratch.until(pods.ready, "pods", "p")
    found = dict(line.split("=", 1) for line in (await said(scratch, "env")).splitlines())
    assert found["A_state"] == found["STATE"] == "$(HOSTNAME)"
    assert (found["A_token"], found["BOTH"], found["key"]) == ("mine", "$(HOSTNAME) text", "text")
    assert "NONE" not in found


async def test_selected_keys_and_projected_volumes(scratch: ScratchNamespace) -> None:
    data = {"ca.crt": "ca", "tls.key": "key"}
    await scratch.create("secrets", {"metadata": {"name": "certs"}, "stringData": data})
    await scratch.create("configmaps", {"metadata": {"name": "settings"}, "data": {"a": "1", "b": "2"}})
    items = [{"key": "ca.crt", "path": "etcd/ca.pem"}]
    name = {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}
    sources = [
        *({"secret": {"name": "certs", "items": items}}, {"configMap": {"name": "settings"}}),
        {"downwardAPI": {"items": [name]}},
    ]
    volumes = [
        {"name": "certs", "secret": {"secretName": "certs", "items": items}},
        {"name": "all", "projected": {"sources": sources}},
    ]
    mounted = [{"name": volume["name"], "mountPath": f"/{volume['name']}"} for volume in volumes]
    await pods.start(scratch, container={"volumeMounts": mounted}, volumes=volumes)
    listed = await said(
        scratch, "sh", "-c", "cd /certs && find . -type f -path '*m' ! -path '*/..*' && cat etcd/ca.pem"
    )
    assert listed == "./etcd/ca.pem\nca"
    assert await said(scratch, "sh", "-c", "cd /all && cat etcd/ca.pem a b name") == "ca12p"


async def test_a_service_names_pods_that_are_not_ready_only_if_it_is_told_to(
    scratch: ScratchNamespace,
) -> None:
    """Without it, a member that needs the others to be Ready is never found by them."""
    service = {"metadata": {"name": "peers"}, "spec": {"clusterIP": "None", "selector": {"app": "etcd"}}}
    service["spec"]["ports"] = [{"port": 2380}]
    await scratch.create("services", service)
    never = {"readinessProbe": {"exec": {"command": ["false"]}}}
    await pods.create(scratch, "hidden", container=never, hostname="hidden", subdomain="peers")
    await pods.start(scratch)

    async def is_found() -> bool:
        return bool(await said(scratch, "getent", "hosts", "hidden.peers"))

    await scratch.until(lambda pod: bool(pod["status"].get("podIP")), "pods", "hidden")
    assert not await is_found()
    publish = {"spec": {"publishNotReadyAddresses": True}}
    await scratch.client.patch("services", "peers", publish, scratch.namespace)
    await until(is_found)
