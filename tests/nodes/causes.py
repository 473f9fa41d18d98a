"""Why a member is down, and what stands in the way of a new one: situations from public bug reports."""

import json

from lab.fixture.names import NAMESPACE, claim_of, node_of
from lab.fixture.user_cluster import IMAGE
from lab.real_nodes.models import Reset
from tests.nodes.situation import Situation
from tests.support.backends.real_nodes import CONTAINER, FAILED, eventually, probe, setting
from tests.support.lab.kubectl import KubectlError

OWN_URL = "https://$(POD_NAME).kube-etcd"
WITH_REQUESTS = [setting(f"{CONTAINER}/resources", {"requests": {"cpu": "50m", "memory": "64Mi"}})]
RESTRICTED = [
    setting(
        "/spec/template/spec/securityContext",
        {
            "runAsUser": 1001,
            "runAsGroup": 1001,
            "fsGroup": 1001,
            "runAsNonRoot": True,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    ),
    setting(
        f"{CONTAINER}/securityContext", {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    ),
]
TWO_CLIENT_URLS = [setting(f"{CONTAINER}/args/-", f"--advertise-client-urls={OWN_URL}:2369,{OWN_URL}:2379")]
"""etcd takes the last of two flags with the same name."""
READY_WITHOUT_QUORUM = [probe("/health?serializable=true")]


async def refusal_of(command):
    """What a kubectl command says when it fails; empty if it succeeds."""
    try:
        await command
    except KubectlError as error:
        return str(error)
    return ""


async def until_plain_pods_are_refused(product, words):
    async def refused():
        return words in await refusal_of(
            product.backend.kubectl("run", "plain", f"--image={IMAGE}", "--dry-run=server")
        )

    await eventually(refused, f"admission to say {words!r}")


async def status_of(product, member):
    return json.loads(await product.backend.etcdctl("endpoint", "status", "-w", "json", member=member))[0][
        "Status"
    ]


async def damaged_log(product):
    await product.backend.damage()


async def image_cannot_be_pulled(product):
    """The image has left its registry, and one node has no copy; the data is intact."""
    await product.lab.withdraw_image(IMAGE)
    await product.lab.set_image(node_of(FAILED), IMAGE, present=False)
    await product.backend.delete_pod()
    await product.backend.until_waiting("ImagePullBackOff")


async def volume_is_full(product):
    """Other files have filled the damaged member's volume."""
    await product.lab.destroy(FAILED, "corrupt-wal")
    async with product.backend.without_pod():
        await product.backend.shrink_volume()
        await product.backend.fill_volume()
    await product.backend.until_waiting("CrashLoopBackOff")


async def damage_shows_in_a_rollout(product):
    """The log is damaged under the running member, and a rolling restart stands at that member."""
    overwrite = "dd of=$(ls member/wal/*.wal | tail -n 1) bs=1 seek=200 conv=notrunc status=none"
    await product.backend.on_volume(rf"head -c 200 /dev/zero | tr '\0' '\377' | {overwrite}")
    await product.backend.kubectl("rollout", "restart", "statefulset/kube-etcd")
    await product.backend.until_waiting("CrashLoopBackOff")
    status = (await product.kube.get("statefulsets", "kube-etcd", NAMESPACE))["status"]
    pods = [await product.backend.pod(f"kube-etcd-{ordinal}") for ordinal in range(3)]
    revisions = [pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods]
    assert revisions == [status["currentRevision"], status["updateRevision"], status["updateRevision"]]
    assert revisions[0] != revisions[1]


async def cut_off_from_its_peers(product):
    """One member runs and has lost the network to its peers; the other two take writes."""
    await product.backend.cut_off_from_peers()

    async def follows_nobody():
        return not (await status_of(product, FAILED)).get("leader")

    await eventually(follows_nobody, "the member to lose its leader")
    await eventually(lambda: product.backend.etcdctl("put", "key", "value"), "a write of the other two")


async def corrupt_alarm(product):
    """The alarm CORRUPT is raised for one member: every member answers, and nobody can write."""
    alarm = {
        "action": "ACTIVATE",
        "alarm": "CORRUPT",
        "memberID": str(int(await product.backend.member_id(), 16)),
    }
    await product.lab.call_etcd("kube-etcd-0", "maintenance/alarm", alarm)  # etcdctl can only disarm an alarm
    assert "alarm:CORRUPT" in await product.backend.etcdctl("alarm", "list")
    assert "corrupt cluster" in await refusal_of(product.backend.etcdctl("put", "key", "value"))


async def compacted_and_idle(product):
    """One member is damaged; as after the usual cure for NOSPACE, etcd is compacted at its newest revision."""
    await product.backend.damage()
    await eventually(lambda: product.backend.etcdctl("put", "key", "1"), "a write of the survivors")
    revision = json.loads(await product.backend.etcdctl("put", "key", "2", "-w", "json"))["header"][
        "revision"
    ]
    await product.backend.etcdctl("compact", "--physical", str(revision))
    assert (await status_of(product, "kube-etcd-0"))["header"]["revision"] == revision


async def quota_wants_requests(product):
    """A roomy quota demands requests, which etcd's pods state."""
    await product.backend.kubectl(
        "create", "quota", "compute", "--hard=requests.cpu=100,requests.memory=100Gi"
    )
    await product.backend.damage()
    await until_plain_pods_are_refused(product, "must specify requests.cpu")


async def restricted_namespace(product):
    """The namespace enforces the Pod Security level `restricted`, which etcd's pods meet."""
    await product.backend.kubectl(
        "label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted"
    )
    await product.backend.damage()
    await until_plain_pods_are_refused(product, "violates PodSecurity")


async def claim_is_terminating(product):
    """Somebody has deleted the crashing pod's claim."""
    await product.backend.damage()
    await product.backend.kubectl("delete", "persistentvolumeclaim", claim_of(FAILED), "--wait=false")
    claim = await product.kube.get("persistentvolumeclaims", claim_of(FAILED), NAMESPACE)
    assert claim["metadata"]["deletionTimestamp"]


async def scaled_to_two(product):
    """The StatefulSet was scaled to two pods; three members are listed."""
    await product.backend.kubectl("scale", "statefulset/kube-etcd", "--replicas=2")

    async def pod_is_gone():
        return await product.backend.pod("kube-etcd-2") is None

    await eventually(pod_is_gone, "the end of kube-etcd-2")
    assert len(await eventually(product.lab.members, "a quorum")) == 3


async def maintenance_taint(product):
    """The failed pod's node has a taint that the pod does not tolerate."""
    await product.backend.damage()
    await product.backend.kubectl("taint", "node", node_of(FAILED), "maintenance=true:NoSchedule")


async def first_client_url_is_dead(product):
    """Each member advertises two client URLs, and nothing listens at the first."""
    members = json.loads(await product.backend.etcdctl("member", "list", "-w", "json"))["members"]
    assert [member["clientURLs"][0].rpartition(":")[2] for member in members] == ["2369"] * 3
    await product.backend.damage()


DAMAGED = (
    f"{FAILED} crashes: its write-ahead log is damaged (`walpb: crc mismatch`)",
    "A replacement cures this.",
)
NO_LOST_QUORUM = ("quorum is lost", "restore.md")
SITUATIONS = [
    Situation("damaged-log", damaged_log, "replaced", DAMAGED, in_ci=True),
    Situation(
        "image-cannot-be-pulled", image_cannot_be_pulled, "refused", (IMAGE, "cannot be pulled"), in_ci=True
    ),
    Situation("volume-is-full", volume_is_full),  # tests/nodes/test_volume.py has the names of the files
    Situation(
        "damage-shows-in-a-rollout",
        damage_shows_in_a_rollout,
        "replaced",
        cluster=Reset(patch=READY_WITHOUT_QUORUM),
    ),
    Situation(
        "damage-shows-in-an-ordered-rollout",
        damage_shows_in_a_rollout,
        "replaced",
        cluster=Reset(options={"pod_management": "OrderedReady"}),
    ),
    Situation(
        "cut-off-from-its-peers",
        cut_off_from_its_peers,
        "refused",
        (f"{FAILED} runs, but is cut off",),
        NO_LOST_QUORUM,
    ),
    Situation("corrupt-alarm", corrupt_alarm, "replaced", (f"{FAILED} has a CORRUPT alarm",), in_ci=True),
    Situation("compacted-and-idle", compacted_and_idle, "replaced", DAMAGED, writes=False),
    Situation("quota-wants-requests", quota_wants_requests, "replaced", cluster=Reset(patch=WITH_REQUESTS)),
    Situation("restricted-namespace", restricted_namespace, "replaced", cluster=Reset(patch=RESTRICTED)),
    Situation(
        "claim-is-terminating", claim_is_terminating, "refused", ("member remove", f"delete pod {FAILED}")
    ),
    Situation(
        "scaled-to-two", scaled_to_two, "refused", ("--replicas=3",), ("restore",), failed="kube-etcd-2"
    ),
    Situation("maintenance-taint", maintenance_taint, "refused", ("maintenance=true:NoSchedule",)),
    Situation(
        "first-client-url-is-dead", first_client_url_is_dead, "replaced", cluster=Reset(patch=TWO_CLIENT_URLS)
    ),
]
