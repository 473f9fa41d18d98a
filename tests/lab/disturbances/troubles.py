"""For each procedure, the troubles that make the product choose it. Each begins with a new, healthy etcd."""

from contextlib import suppress
from types import MappingProxyType

from lab.client import LabError
from lab.etcd_gateway import encode
from lab.fixture import user_cluster
from lab.fixture.names import (
    CONTAINER,
    DATA_DIRECTORY,
    METRICS_PORT,
    NAMESPACE,
    PEER_PORT,
    REPLICAS,
    SERVICE,
    STATEFUL_SET,
    replicas,
)
from lab.fixture.user_cluster import IMAGE
from lab.real_nodes.models import Image, Reset
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.models.recovery import Procedure as Recovery
from replace_etcd.models.request import Procedure as Replacement
from tests.lab.matrix.recovery.cluster import LabCluster
from tests.support.product import until
from tests.support.recoveries import root_password
from tests.support.recoveries.members_left import ask, leave, listed, partition
from tests.support.recoveries.recovery import KEPT, recover
from tests.support.recoveries.repairs import FIRST, LAST, SECOND, Troubles
from tests.support.recoveries.root_password import ETCD, ChartWithPassword

QUOTA_FLAG = f"{ETCD}/args/18"
OF_EVERY_ETCD = (
    added(f"{ETCD}/imagePullPolicy", "Always"),  # so that a new pod needs the registry
    added("/spec/template/spec/terminationGracePeriodSeconds", 5),
)


class Trouble:
    """A state of etcd that calls for a procedure.

    `end_by_itself` and `cure_by_hand` are methods, or the reasons why this trouble has no such end.
    """

    step: str
    """In mid-run, the disturbance comes before the first request of this step."""
    step_for_cure = ""
    """An earlier step, if the trouble can no longer end at `step`."""
    steps_after_vote = ()
    """Up to three steps that wait while the new member of the last pod votes, if the procedure adds that member."""
    request = MappingProxyType({})
    stateful_set, shape, patch = STATEFUL_SET, None, ()
    reading, accepts_writes = REPLICAS, True
    """What a client gets during the trouble."""
    stops_members = True
    """Whether the procedure stops or removes a member."""
    other_member = FIRST
    """A running member that is no part of the trouble."""

    def __init__(self, product):
        self.product, self.lab, self.kube = product, product.lab, product.kube
        self.pods = replicas(len(REPLICAS), self.stateful_set)

    async def install(self):
        """Replace the lab's etcd with a healthy one."""
        await self.lab.reset(
            Reset(options={"shape": self.shape}, patch=[*OF_EVERY_ETCD, *self.patch], neighbours=False)
        )

    async def begin(self):
        raise NotImplementedError

    async def remains(self):
        """Whether a part of the trouble remains that reads and writes do not show."""
        return False

    async def pod_spec(self):
        return (await self.kube.get("statefulsets", self.stateful_set, NAMESPACE))["spec"]["template"]["spec"]

    async def edit(self, *patch):
        """Patch the StatefulSet, and wait until its controller has seen that."""
        edited = await self.kube.patch("statefulsets", self.stateful_set, [*patch], NAMESPACE)

        async def is_observed():
            found = await self.kube.get("statefulsets", self.stateful_set, NAMESPACE)
            return found["status"]["observedGeneration"] >= edited["metadata"]["generation"]

        await until(is_observed)


class DamagedMember(Trouble):
    step, reading = "remove_member", (FIRST, SECOND)
    end_by_itself = cure_by_hand = "a damaged log stays damaged"
    steps_after_vote = ("hand_over_member", "wait_for_voter", "verify_replacement")

    async def begin(self):
        await self.lab.destroy(LAST, "corrupt-wal")


class DamagedMemberOfRunbook(DamagedMember):
    steps_after_vote = ("wait_for_voter", "restart_replaced_pod", "verify_replacement")


class HungMember(Trouble):
    step, reading = "hold_failed_pod", (FIRST, SECOND)

    async def begin(self):
        await self.lab.destroy(LAST, "hang")

    async def end_by_itself(self):
        await self.lab.signal_member(LAST, "cont")

    async def cure_by_hand(self):
        await self.lab.signal_member(LAST, "kill")


class HungMemberOfRunbook(HungMember):
    step = "cordon_node"


class DamagedMajority(Trouble):
    step, reading, accepts_writes, other_member = "stop_members", (), False, LAST
    end_by_itself = cure_by_hand = "a damaged database stays damaged"

    async def begin(self):
        await LabCluster(self.product).lose_quorum(with_node=False)


class Partition(Trouble):
    step, reading, accepts_writes = "stop_members", (), False
    request = MappingProxyType({"source": FIRST, "unless_quorum": True})

    async def begin(self):
        await partition(self.product)

    async def end_by_itself(self):
        for pod in (SECOND, LAST):
            await self.lab.set_partition(FIRST, pod, cut=False)

    async def cure_by_hand(self):
        for pod in (SECOND, LAST):
            await self.kube.delete("pods", pod, NAMESPACE)


class UnwantedRestore(Trouble):
    step = "stop_members"
    request = MappingProxyType({"action": "undo"})
    end_by_itself = "only a person wants other data"
    cure_by_hand = "neither kubectl nor etcdctl returns to the old data"

    async def begin(self):
        self._old_cluster = await self._cluster()
        await partition(self.product)
        restored = await recover(self.product, STATEFUL_SET, source=FIRST)
        assert restored.outcome == "recovered", restored.reason

    async def remains(self):
        return await self._cluster() != self._old_cluster

    async def _cluster(self):
        return (await ask(self.product, SECOND, "maintenance/status"))["header"]["cluster_id"]


class KeptData(Trouble):
    step, stops_members = "delete_kept_data", False
    request = MappingProxyType({"action": "delete_old_data"})
    end_by_itself = "kept data does not expire"

    async def begin(self):
        await leave(self.product, FIRST, LAST)
        addition = await recover(self.product, STATEFUL_SET)
        assert addition.outcome == "recovered", addition.reason

    async def remains(self):
        return any(KEPT in path for path in await self.lab.files())

    async def cure_by_hand(self):
        command = ["sh", "-c", f"rm -r {DATA_DIRECTORY}{KEPT}*"]
        deleted = await self.product.cluster.execute(NAMESPACE, LAST, CONTAINER, command, seconds=30)
        assert deleted.exit_code == 0, deleted.stderr


class DepartedMember(Trouble):
    step, step_for_cure, reading = "add_learner", "stop_departed_pods", (FIRST, SECOND)
    end_by_itself = "etcd never admits a removed member again"
    steps_after_vote = ("hand_over_added_member", "verify_added_members")

    async def begin(self):
        await leave(self.product, FIRST, LAST)

    async def cure_by_hand(self):
        await self.edit(
            added("/spec/updateStrategy", {"type": "OnDelete"}),
            added(f"{ETCD}/args/-", "--initial-cluster-state=existing"),
        )
        old = await self.kube.delete("pods", LAST, NAMESPACE)

        async def is_new():
            pod = await self.kube.find("pods", LAST, NAMESPACE)
            return pod and pod["metadata"]["uid"] != old["metadata"]["uid"] and pod["status"].get("podIP")

        await until(is_new)
        await self.lab.destroy(LAST, "wipe")
        await ask(
            self.product, FIRST, "cluster/member/add", peerURLs=[f"https://{LAST}.{SERVICE}:{PEER_PORT}"]
        )


class HeldBackPods(Trouble):
    step, reading, accepts_writes = "start_held_back_pods", (), False
    stops_members = False
    end_by_itself = "the first pod and the quorum wait for each other"

    async def begin(self):
        self._cluster = LabCluster(self.product)
        await self._cluster.restart_in_order()

    async def cure_by_hand(self):
        await self._cluster.relax_probe()


class OtherPeerPort(Trouble):
    step, stops_members = "update_peer_urls", False
    end_by_itself = "etcd never changes a peer URL by itself"
    URL = f"https://{SECOND}.{SERVICE}:{PEER_PORT + 10}"

    async def begin(self):
        await LabCluster(self.product).change_peer_port(of_all=False)

    async def remains(self):
        return (await self._member())["peerURLs"] != [self.URL]

    async def cure_by_hand(self):
        await ask(
            self.product, FIRST, "cluster/member/update", ID=(await self._member())["ID"], peerURLs=[self.URL]
        )

    async def _member(self):
        return next(member for member in await listed(self.product, SECOND) if member["name"] == SECOND)


class LostPassword(Trouble):
    """The lab's client has a login of its own. The liveness probe fails, but kills no member within a cell."""

    step, stateful_set, shape = "stop_members", root_password.NAME, "bitnami"
    patch = (added(f"{ETCD}/livenessProbe/failureThreshold", 30),)
    reading = replicas(len(REPLICAS), stateful_set)
    other_member = reading[1]
    end_by_itself = "etcd never changes a password by itself"

    async def begin(self):
        self._chart = ChartWithPassword(self.product)
        await self._chart.fill()
        await self._chart.lose_password()

    async def remains(self):
        return not await self._chart.accepts(self._chart.password)

    async def cure_by_hand(self):
        await ask(
            self.product, self.pods[0], "auth/user/changepw", name="root", password=self._chart.password
        )


class FullOfLiveData(Trouble):
    """The liveness probe fails during the alarm, but kills no member within a cell."""

    QUOTA = 4 * 2**20
    step, step_for_cure, accepts_writes = "restart_stuck_members", "compact_history", False
    patch = (
        {"op": "test", "path": QUOTA_FLAG, "value": f"--quota-backend-bytes={user_cluster.QUOTA}"},
        {"op": "replace", "path": QUOTA_FLAG, "value": f"--quota-backend-bytes={QUOTA}"},
        added(
            f"{ETCD}/livenessProbe",
            {
                "httpGet": {"path": "/health", "port": METRICS_PORT},
                "periodSeconds": 30,
                "failureThreshold": 30,
            },
        ),
    )
    end_by_itself = "an alarm stays until somebody disarms it"

    async def begin(self):
        async def is_full():
            with suppress(LabError):
                await self._write("first", 12_000)  # small values leave few pages for a defragmentation
            return await Troubles(self.product).has_alarm()

        await until(is_full)

    async def cure_by_hand(self):
        """Raise the quota further than a plan would, and use more than the plan's quota."""
        troubles = Troubles(self.product)
        others = [word for word in (await troubles.container())["args"] if not word.startswith("--quota")]
        await troubles.edit(*REPLICAS, args=[f"--quota-backend-bytes={16 * self.QUOTA}", *others])
        for alarm in (await ask(self.product, FIRST, "maintenance/alarm", action="GET"))["alarms"]:
            await ask(self.product, FIRST, "maintenance/alarm", action="DEACTIVATE", **alarm)
        await self._write("second", 200_000)

    async def _write(self, prefix, value_bytes):
        """Write twice the first quota."""
        value = encode("x" * value_bytes)
        for number in range(2 * self.QUOTA // value_bytes):
            await self.lab.call_etcd(
                FIRST, "kv/put", {"key": encode(f"{prefix}/{number:04}"), "value": value}
            )


class WrongOption(Trouble):
    """A halted rollout stands at the last pod, and a member that serves has a still earlier template."""

    step, reading = "restart_member", (FIRST, SECOND)
    end_by_itself = cure_by_hand = "the halted rollout would still need a repair"

    async def begin(self):
        troubles = Troubles(self.product)
        await troubles.roll_out_wrong_option()
        await troubles.halt_rollout(SECOND)


class LateImage(Trouble):
    """A rollout stands at the last pod, whose image is not in the registry yet."""

    NEXT = f"{IMAGE}-next"
    step, reading = "change_template", (FIRST, SECOND)

    async def begin(self):
        await self.lab.withdraw_image(self.NEXT)
        await self.edit(added(f"{ETCD}/image", self.NEXT))

        async def waits_for_image():
            return "ImagePullBackOff" in str(await self.kube.find("pods", LAST, NAMESPACE))

        await until(waits_for_image)

    async def end_by_itself(self):
        await self.lab.publish_image(Image(name=self.NEXT))
        await until(self._is_rolled_out)

    async def cure_by_hand(self):
        await self.edit(added(f"{ETCD}/image", IMAGE))
        await self.kube.delete("pods", LAST, NAMESPACE)
        await until(self._is_rolled_out)

    async def _is_rolled_out(self):
        status = (await self.product.stateful_set())["status"]
        return status.get("updatedReplicas") == status.get("readyReplicas") == len(REPLICAS)


TROUBLES = {
    Replacement.IN_PLACE: (DamagedMember, HungMember),
    Replacement.RUNBOOK: (DamagedMemberOfRunbook, HungMemberOfRunbook),
    Recovery.RESTORE: (DamagedMajority, Partition),
    Recovery.UNDO: (UnwantedRestore,),
    Recovery.DELETE_OLD_DATA: (KeptData,),
    Recovery.ADD_MEMBERS: (DepartedMember,),
    Recovery.START_PODS: (HeldBackPods,),
    Recovery.UPDATE_PEER_URLS: (OtherPeerPort,),
    Recovery.SET_PASSWORD: (LostPassword,),
    Recovery.FREE_SPACE: (FullOfLiveData,),
    Recovery.CHANGE_TEMPLATE: (WrongOption, LateImage),
}
"""A cell takes the first trouble of its procedure to which its disturbance applies."""
