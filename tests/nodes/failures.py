"""Each kind of failure that the diagnosis tells apart, as a real kubelet and a real etcd report it."""

from contextlib import asynccontextmanager

from lab.fixture.names import NAMESPACE, node_of
from lab.fixture.user_cluster import IMAGE
from lab.observe import is_ready
from tests.nodes.causes import status_of
from tests.nodes.situation import Situation
from tests.support.backends.real_nodes import CONTAINER, FAILED, eventually, setting

OTHERS = ("kube-etcd-0", "kube-etcd-2")
POD = "/spec/template/spec"
ON_DELETE = setting("/spec/updateStrategy", {"type": "OnDelete"})
NOT_CURED = "A replacement does not cure this."
CURED = "A replacement cures this."


def flag(text):
    """etcd takes the last of two flags with the same name."""
    return setting(f"{CONTAINER}/args/-", text)


async def edit_template(product, *operations):
    """Edit the template without restarting a pod, and wait until the controller has seen the edit."""
    await product.backend.patch([ON_DELETE, *operations])

    async def is_observed():
        found = await product.kube.get("statefulsets", "kube-etcd", NAMESPACE)
        return found["status"]["observedGeneration"] == found["metadata"]["generation"]

    await eventually(is_observed, "the controller to see the template")


def recreated_with(*operations, until="CrashLoopBackOff"):
    """Only the failed member's pod gets the edited template; its data stays intact."""

    async def produce(product):
        await edit_template(product, *operations)
        await product.backend.delete_pod()
        await product.backend.until_waiting(until)

    return produce


def until_event(reason, *operations):
    async def produce(product):
        await edit_template(product, *operations)
        await product.backend.delete_pod()
        fields = f"--field-selector=involvedObject.name={FAILED},reason={reason}"
        await eventually(
            lambda: product.backend.kubectl("get", "events", fields, "--output=name"), f"an Event {reason}"
        )

    return produce


def damaged(fault):
    return lambda product: product.backend.damage(fault=fault)


out_of_memory = recreated_with(setting(f"{CONTAINER}/resources", {"limits": {"memory": "12Mi"}}))
unknown_flag = recreated_with(flag("--no-such-flag"))
killed_by_a_probe = recreated_with(
    setting(
        f"{CONTAINER}/livenessProbe", {"tcpSocket": {"port": 9}, "periodSeconds": 1, "failureThreshold": 1}
    ),
    setting(f"{POD}/terminationGracePeriodSeconds", 1),
)


async def volume_is_read_only(product):
    async with product.backend.without_pod():
        await product.backend.shrink_volume()
        await product.backend.on_volume('mount -o remount,ro "$PWD"')
    await product.backend.until_waiting("CrashLoopBackOff")


async def intact_on_a_full_volume(product):
    async with product.backend.without_pod():
        await product.backend.shrink_volume()
        await product.backend.fill_volume()
    await product.backend.until_waiting("CrashLoopBackOff")


async def cut_off_and_restarted(product):
    """A member that starts without its peers serves no client, so it looks like one that hangs."""
    await product.backend.cut_off_from_peers()
    await product.lab.signal_member(FAILED, "kill")

    def runs_again(pod):
        (status,) = pod["status"]["containerStatuses"]
        return status["restartCount"] and "running" in status["state"]

    await product.backend.until_pod(runs_again)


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


async def database_is_full(product):
    alarm = {
        "action": "ACTIVATE",
        "alarm": "NOSPACE",
        "memberID": str(int(await product.backend.member_id(), 16)),
    }
    await product.lab.call_etcd("kube-etcd-0", "maintenance/alarm", alarm)


async def two_are_damaged(product):
    await product.backend.damage()
    await product.backend.damage("kube-etcd-2")


async def node_is_cordoned(product):
    await product.backend.kubectl("cordon", node_of(FAILED))
    await product.backend.delete_pod()
    await product.backend.until_pod(lambda pod: pod["status"].get("conditions"))


def refused(name, produce, *words, **more):
    return Situation(
        name, produce, "refused", says=(NOT_CURED, *words), never_says=("quorum is lost",), **more
    )


def replaced(name, produce, *words, **more):
    return Situation(name, produce, "replaced", says=(CURED, *words), **more)


FAILING_SCRIPT = ["sh", "-c", "echo cannot read the settings >&2; exit 1"]
MISSING_KEY = {"name": "LEVEL", "valueFrom": {"configMapKeyRef": {"name": "absent", "key": "level"}}}

SITUATIONS = [
    replaced("damaged-database", damaged("corrupt-db"), "its database is damaged"),
    replaced("wiped", damaged("wipe"), "its data is gone"),
    replaced("hangs", damaged("hang"), f"{FAILED} hangs"),
    replaced("has-other-data", has_other_data, "has other data than the majority"),
    replaced("leads-with-other-data", leads_with_other_data, "has other data than the majority"),
    replaced("bootstrapped-its-own-cluster", bootstrapped_its_own_cluster, "another cluster", writes=False),
    replaced("removed-by-hand", removed_by_hand, "it was removed from the cluster"),
    refused("out-of-memory", out_of_memory, "OOMKilled"),
    refused("unknown-flag", unknown_flag, "flag provided but not defined"),
    refused("killed-by-a-probe", killed_by_a_probe, "is restarted by its livenessProbe"),
    refused("certificate-is-missing", recreated_with(flag("--peer-cert-file=/absent.crt")), "/absent.crt"),
    refused(
        "files-of-another-user",
        recreated_with(setting(f"{POD}/securityContext", {"runAsUser": 1001})),
        "permission denied",
    ),
    refused("volume-is-read-only", volume_is_read_only, "read-only file system"),
    refused("intact-on-a-full-volume", intact_on_a_full_volume, "no space left on device"),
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
    refused(
        "start-script-fails",
        recreated_with(setting(f"{CONTAINER}/command", FAILING_SCRIPT)),
        "exits before etcd starts",
        "cannot read the settings",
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
    refused("node-is-cordoned", node_is_cordoned, "unschedulable"),
    refused("cut-off-and-restarted", cut_off_and_restarted, "its peers cannot be reached"),
    refused("database-is-full", database_is_full, f"NOSPACE of {FAILED}"),
    Situation(
        "own-cluster-has-more-data", own_cluster_has_more_data, "refused", ("would delete",), writes=False
    ),
    Situation(
        "two-are-damaged", two_are_damaged, "refused", ("the quorum is lost",), also_failed=("kube-etcd-2",)
    ),
    Situation(
        "forced-a-new-cluster",
        forced_a_new_cluster,
        "refused",
        ("removed",),
        writes=False,
        also_failed=OTHERS,
    ),
]
