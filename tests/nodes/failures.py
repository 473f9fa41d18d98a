"""The failures that the diagnosis tells apart and `on_call` does not draw, as a real kubelet and etcd report them."""

import json
from contextlib import asynccontextmanager

from lab.fixture.names import NAMESPACE
from lab.fixture.user_cluster import IMAGE
from lab.observe import is_ready
from tests.nodes.situation import Situation, by_the_diagnosis
from tests.support.backends.real_nodes import CONTAINER, FAILED, eventually, refusal_of, setting
from tests.support.remedies.commands import carries_out

OTHERS = ("kube-etcd-0", "kube-etcd-2")
POD = "/spec/template/spec"
ON_DELETE = setting("/spec/updateStrategy", {"type": "OnDelete"})
NOT_CURED = "A replacement does not cure this."
CURED = "A replacement cures this."
NO_LOST_QUORUM = ("quorum is lost", "quorum-is-lost.md")
IN_TURN = "from a running member to one that cannot start"


def flag(text):
    """etcd takes the last of two flags with the same name."""
    return setting(f"{CONTAINER}/args/-", text)


async def status_of(product, member):
    return json.loads(await product.backend.etcdctl("endpoint", "status", "-w", "json", member=member))[0][
        "Status"
    ]


async def edit_template(product, *operations):
    """Edit the template without restarting a pod, and wait until the controller has seen the edit."""
    await product.backend.patch([ON_DELETE, *operations])

    async def is_observed():
        found = await product.kube.get("statefulsets", "kube-etcd", NAMESPACE)
        return found["status"]["observedGeneration"] == found["metadata"]["generation"]

    await eventually(is_observed, "the controller to see the template")


async def recreate(product, *operations):
    """Create the failed member's pod anew, from the survivors' template with these edits; return the new pod."""
    revision = (await product.backend.pod(OTHERS[0]))["metadata"]["labels"]["controller-revision-hash"]
    template = (await product.kube.get("controllerrevisions", revision, NAMESPACE))["data"]["spec"][
        "template"
    ]
    del template["$patch"]
    await edit_template(product, setting("/spec/template", template), *operations)
    await product.backend.delete_pod()
    return await product.backend.until_pod(bool)


def recreated_with(*operations, until="CrashLoopBackOff"):
    """Only the failed member's pod gets the edited template; its data stays intact."""

    async def produce(product):
        await recreate(product, *operations)
        await product.backend.until_waiting(until)

    return produce


def until_event(reason, *operations):
    async def produce(product):
        pod = await recreate(product, *operations)
        fields = f"involvedObject.uid={pod['metadata']['uid']},reason={reason}"
        await eventually(
            lambda: product.kube.list("events", NAMESPACE, fieldSelector=fields), f"an Event {reason}"
        )

    return produce


def damaged(fault):
    async def produce(product):
        await product.lab.destroy(FAILED, fault)
        await recreated_with()(product)

    return produce


out_of_memory = recreated_with(setting(f"{CONTAINER}/resources", {"limits": {"memory": "12Mi"}}))
killed_by_a_probe = recreated_with(
    setting(
        f"{CONTAINER}/livenessProbe", {"tcpSocket": {"port": 9}, "periodSeconds": 1, "failureThreshold": 1}
    ),
    setting(f"{POD}/terminationGracePeriodSeconds", 1),
)


async def cut_off_from_its_peers(product):
    """One member runs and has lost the network to its peers; the other two take writes."""
    await product.backend.cut_off_from_peers()

    async def follows_nobody():
        return not (await status_of(product, FAILED)).get("leader")

    await eventually(follows_nobody, "the member to lose its leader")
    await eventually(lambda: product.backend.etcdctl("put", "key", "value"), "a write of the other two")


async def corrupt_alarm(product):
    """The alarm CORRUPT is raised for one member: every member answers, and nobody can write."""
    # A refused put is in the log, too. Beside survivors without any key, the run would ask whose data is right.
    await product.backend.etcdctl("put", "before-the-alarm", "value")
    alarm = {
        "action": "ACTIVATE",
        "alarm": "CORRUPT",
        "memberID": str(int(await product.backend.member_id(), 16)),
    }
    await product.lab.call_etcd("kube-etcd-0", "maintenance/alarm", alarm)  # etcdctl can only disarm an alarm
    assert "alarm:CORRUPT" in await product.backend.etcdctl("alarm", "list")
    assert "corrupt cluster" in await refusal_of(product.backend.etcdctl("put", "key", "value"))


async def cut_off_and_restarted(product):
    """A member that starts without its peers serves no client, so it looks like one that hangs."""
    await product.backend.cut_off_from_peers()
    await product.lab.signal_member(FAILED, "kill")

    def runs_again(pod):
        (status,) = pod["status"]["containerStatuses"]
        return status["restartCount"] and "running" in status["state"]

    await product.backend.until_pod(runs_again)


async def reconnect(product):
    for other in OTHERS:
        await product.lab.set_partition(FAILED, other, cut=False)
    await eventually(lambda: product.backend.etcdctl("get", "key", "-w", "json", member=FAILED), "a read")


async def has_other_data(product):
    """A value in the database has changed on the disk; etcd notices nothing, and the pod is Ready."""
    await product.backend.etcdctl("put", "key", "original-value")
    await eventually(lambda: product.backend.etcdctl("get", "key", member=FAILED), "the value to arrive")
    await product.backend.etcdctl("defrag", member=FAILED)  # commits the value to the file
    async with product.backend.without_pod():
        await product.backend.on_volume("sed -i s/original-value/tampered-value/g member/snap/db")
    await product.backend.until_pod(is_ready)
    assert "tampered-value" in await eventually(
        lambda: product.backend.etcdctl("get", "key", member=FAILED), "a read"
    )


async def leads_with_other_data(product):
    await has_other_data(product)
    own, pods = await product.backend.member_id(), [f"kube-etcd-{ordinal}" for ordinal in range(3)]
    statuses = {pod: await status_of(product, pod) for pod in pods}
    leader = next(
        pod for pod, status in statuses.items() if status["leader"] == status["header"]["member_id"]
    )
    if leader != FAILED:
        await product.backend.etcdctl("move-leader", own, member=leader)


@asynccontextmanager
async def started_once_with(product, *flags):
    """The pod that is created within the block has these flags; afterwards the template is as before."""
    template = (await product.kube.get("statefulsets", "kube-etcd", NAMESPACE))["spec"]["template"]
    await edit_template(product, *map(flag, flags))
    async with product.backend.without_pod():
        yield
    await product.backend.until_pod(is_ready)
    await edit_template(product, setting("/spec/template", template))

    async def leads_itself():
        status = await status_of(product, FAILED)
        return status.get("leader") == status["header"]["member_id"]

    await eventually(leads_itself, "the member to lead a cluster of its own")


async def bootstrapped_its_own_cluster(product):
    await product.backend.etcdctl("put", "key", "value")
    async with started_once_with(product, f"--initial-cluster={FAILED}=https://{FAILED}.kube-etcd:2380"):
        await product.backend.on_volume("rm -r member")


async def forced_a_new_cluster(product):
    """The member has removed the other two from its list; they stop when they learn of it."""
    async with started_once_with(product, "--force-new-cluster"):
        pass
    for other in OTHERS:
        await product.backend.until_waiting("CrashLoopBackOff", other)


async def own_cluster_has_more_data(product):
    """As if the other two had been wiped, and had formed an empty cluster."""
    await bootstrapped_its_own_cluster(product)
    for value in "123":
        await product.backend.etcdctl("put", "key", value, member=FAILED)


async def removed_by_hand(product):
    removal = ("member", "remove", await product.backend.member_id())
    await eventually(lambda: product.backend.etcdctl(*removal), "the removal")
    await product.backend.until_waiting("CrashLoopBackOff")


def refused(name, produce, *words, group=IN_TURN, **more):
    return Situation(name, produce, "refused", (NOT_CURED, *words), NO_LOST_QUORUM, group=group, **more)


def planned(name, produce, *words, group=IN_TURN, **more):
    return Situation(name, produce, "planned", (CURED, *words), group=group, **more)


FAILING_SCRIPT = ["sh", "-c", "echo cannot read the settings >&2; exit 1"]
MISSING_KEY = {"name": "LEVEL", "valueFrom": {"configMapKeyRef": {"name": "absent", "key": "level"}}}

OF_A_RUNNING_MEMBER = [
    refused("cut-off-and-restarted", cut_off_and_restarted, "its peers cannot be reached", repair=reconnect),
    refused(
        "cut-off-from-its-peers",
        cut_off_from_its_peers,
        f"{FAILED} runs, but is cut off",
        repair=by_the_diagnosis,
        marks=(carries_out("diagnosis.advice.new_pod.deletion_before"),),
        in_ci=True,
    ),
]
WITH_INTACT_DATA = [
    refused("out-of-memory", out_of_memory, "OOMKilled", repair=by_the_diagnosis),
    refused(
        "killed-by-a-probe",
        killed_by_a_probe,
        "is restarted by its livenessProbe",
        repair=by_the_diagnosis,
    ),
    refused("certificate-is-missing", recreated_with(flag("--peer-cert-file=/absent.crt")), "/absent.crt"),
    refused(
        "files-of-another-user",
        recreated_with(setting(f"{POD}/securityContext", {"runAsUser": 1001})),
        "permission denied",
    ),
    refused(
        "secret-is-missing",
        until_event("FailedMount", setting(f"{POD}/volumes/0/secret/secretName", "absent")),
        'secret "absent" not found',
    ),
    refused(
        "config-map-is-missing",
        recreated_with(setting(f"{CONTAINER}/env/-", MISSING_KEY), until="CreateContainerConfigError"),
        'configmap "absent" not found',
    ),
    refused(
        "command-is-missing",
        recreated_with(setting(f"{CONTAINER}/command", ["/absent/etcd"])),
        "no such file or directory",
    ),
    Situation(
        "start-script-fails",
        recreated_with(setting(f"{CONTAINER}/command", FAILING_SCRIPT)),
        "refused",
        ("exits before etcd starts", "cannot read the settings"),
        NO_LOST_QUORUM,
        group=IN_TURN,
    ),
    refused(
        "init-container-fails",
        recreated_with(
            setting(f"{POD}/initContainers", [{"name": "prepare", "image": IMAGE, "command": FAILING_SCRIPT}])
        ),
        "its init container prepare fails",
        "cannot read the settings",
    ),
    refused(
        "too-large-for-its-node",
        until_event("FailedScheduling", setting(f"{CONTAINER}/resources", {"requests": {"cpu": "1000"}})),
        "Insufficient cpu",
    ),
]
ON_A_NEW_CLUSTER = [
    planned("removed-by-hand", removed_by_hand, "it was removed from the cluster", group=""),
    Situation(
        "leads-with-other-data", leads_with_other_data, says=(CURED, "has other data than the majority")
    ),
    Situation(
        "bootstrapped-its-own-cluster",
        bootstrapped_its_own_cluster,
        says=(CURED, "another cluster"),
        writes=False,
    ),
    Situation(
        "own-cluster-has-more-data",
        own_cluster_has_more_data,
        "refused",
        ("has data that the majority lacks", "Only a person"),
        writes=False,
    ),
    Situation(
        "forced-a-new-cluster",
        forced_a_new_cluster,
        "refused",
        ("has no voting member in", f"Do not delete {FAILED}", "recover with --from-snapshot"),
        writes=False,
        also_failed=OTHERS,
    ),
]
IN_CI = [
    # On its own cluster: in the log of a member that has joined later, the same damage looks like a torn write.
    Situation("corrupt-alarm", corrupt_alarm, says=(f"{FAILED} has a CORRUPT alarm",)),
    planned(
        "damaged-log",
        damaged("corrupt-wal"),
        f"{FAILED} crashes: its write-ahead log is damaged (`walpb: crc mismatch`)",
        group="",
        in_ci=True,
    ),
]
SITUATIONS = [*IN_CI, *OF_A_RUNNING_MEMBER, *WITH_INTACT_DATA, *ON_A_NEW_CLUSTER]
