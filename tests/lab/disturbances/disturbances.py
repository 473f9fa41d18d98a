"""What the world does to a run. Each disturbance is in effect when `begin` returns, and lasts until `end`."""

import re
from contextlib import suppress
from dataclasses import replace
from urllib.parse import urlencode

from lab.client import LabError
from lab.fixture.names import CLIENT_PORT, NAMESPACE, NODES
from lab.kube_client import MERGE_PATCH, ApiError
from lab.real_nodes.models import Image
from replace_etcd.kubernetes.edits.patches import added
from tests.support.faults.proxy import Rule, command_of
from tests.support.kubernetes.admission import admit_again, deny
from tests.support.recoveries.root_password import ETCD
from tests.support.waiting import until


class Disturbance:
    name: str
    is_cure = False
    """Whether etcd is healthy afterwards."""
    is_unseen = False
    """Whether the run cannot see such a cure, so that its plan excuses no stop at any moment."""
    follows_vote = False
    """Whether its three moments are the trouble's `steps_after_vote`."""

    def __init__(self, trouble):
        self.trouble, self.lab, self.kube = trouble, trouble.lab, trouble.kube

    @staticmethod
    def why_not(_trouble):
        """Return why the disturbance does not apply to a class of trouble; nothing if it applies."""
        return ""

    @property
    def cost(self):
        """The members that the disturbance may stop without any run."""
        return frozenset()

    async def begin(self):
        raise NotImplementedError

    async def remains(self):
        """Whether a part of the disturbance remains that a procedure for this disturbance has to cure."""
        return False

    async def end(self):
        """Do what a person does about the disturbance."""


class EndsByItself(Disturbance):
    name, is_cure = "ends by itself", True

    @staticmethod
    def why_not(trouble):
        return "" if callable(trouble.end_by_itself) else trouble.end_by_itself

    async def begin(self):
        await self.trouble.end_by_itself()


class CuredByHand(Disturbance):
    name, is_cure = "cured by hand", True

    @staticmethod
    def why_not(trouble):
        return "" if callable(trouble.cure_by_hand) else trouble.cure_by_hand

    async def begin(self):
        await self.trouble.cure_by_hand()


class MemberFails(Disturbance):
    """The member hangs, so that its data can still be judged afterwards."""

    name = "member fails"

    @property
    def cost(self):
        return frozenset({self.trouble.other_member})

    async def begin(self):
        await self.lab.signal_member(self.trouble.other_member, "stop")

    async def end(self):
        with suppress(LabError):  # the run has deleted the pod
            await self.lab.signal_member(self.trouble.other_member, "cont")


class SurvivorGoesDown(MemberFails):
    """The same once the new member votes, when the run needs that survivor at most for a hand-over."""

    name, follows_vote = "survivor down after the vote", True

    @staticmethod
    def why_not(trouble):
        return "" if trouble.steps_after_vote else "the procedure adds no member"


class Rejection(Disturbance):
    """The API server rejects a member's new pod, with a message that has `OBJECT` in it."""

    OBJECT = "of-the-platform-team"

    async def until_rejected(self, *, is_wanted):
        container = {"name": "trial", "image": "trial", "readinessProbe": {"tcpSocket": {"port": 1}}}
        pod = {"metadata": {"name": "trial"}, "spec": {"containers": [container]}}

        async def is_as_wanted():
            try:
                await self.kube.create("pods", pod, NAMESPACE, dryRun="All")
            except ApiError as error:
                return is_wanted and self.OBJECT in error.message
            return not is_wanted

        await until(is_as_wanted)

    async def end(self):
        await self.until_rejected(is_wanted=False)
        # Any change of a StatefulSet ends the back-off of its controller.
        await self.kube.patch(
            "statefulsets", self.trouble.stateful_set, {"metadata": {"labels": {"retry": "now"}}}, NAMESPACE
        )


class Admission(Rejection):
    name = "admission"

    async def begin(self):
        rule = "object.spec.containers.all(c, !has(c.readinessProbe) || has(c.startupProbe))"
        await deny(self.kube, self.OBJECT, "CREATE", "pods", but=rule, message="a startup probe is required")
        await self.until_rejected(is_wanted=True)

    async def end(self):
        await admit_again(self.kube, self.OBJECT)
        await super().end()


class Quota(Rejection):
    name = "quota"
    PATH = f"/api/v1/namespaces/{NAMESPACE}/resourcequotas"

    async def begin(self):
        """The lab runs no controller for quotas. With a limit of zero, no later count would admit a pod."""
        hard, used = {"pods": "0"}, {"pods": str(len(await self.kube.list("pods", NAMESPACE)))}
        await self.kube.request(
            "POST", self.PATH, body={"metadata": {"name": self.OBJECT}, "spec": {"hard": hard}}
        )
        status = {"status": {"hard": hard, "used": used}}
        await self.kube.request(
            "PATCH", f"{self.PATH}/{self.OBJECT}/status", body=status, content_type=MERGE_PATCH
        )
        await self.until_rejected(is_wanted=True)

    async def end(self):
        await self.kube.request("DELETE", f"{self.PATH}/{self.OBJECT}")
        await super().end()


class Cordon(Disturbance):
    name = "cordon"

    async def begin(self):
        """A node that the run has cordoned is left to the run."""
        self._nodes = [
            node for node in NODES if not (await self.kube.get("nodes", node))["spec"].get("unschedulable")
        ]
        for node in self._nodes:
            await self.kube.patch("nodes", node, {"spec": {"unschedulable": True}})

    async def end(self):
        for node in self._nodes:
            await self.kube.patch("nodes", node, {"spec": {"unschedulable": None}})


class MissingImage(Disturbance):
    name = "image"

    async def begin(self):
        self._image = (await self.trouble.pod_spec())["containers"][0]["image"]
        await self.lab.withdraw_image(self._image)

    async def end(self):
        await self.lab.publish_image(Image(name=self._image))


class MissingMount(Disturbance):
    name = "mount"

    async def begin(self):
        volumes = (await self.trouble.pod_spec())["volumes"]
        name = [volume["secret"]["secretName"] for volume in volumes if "secret" in volume][-1]
        self._secret = await self.kube.get("secrets", name, NAMESPACE) | {"metadata": {"name": name}}
        await self.kube.delete("secrets", name, NAMESPACE)

    async def end(self):
        await self.kube.create("secrets", self._secret, NAMESPACE)


class BadTemplate(Disturbance):
    """Somebody sets an option in a notation that etcd rejects. A rollout gets no further than the last pod."""

    name = "template"
    VARIABLE = "ETCD_MAX_TXN_OPS"
    also = ()

    @property
    def cost(self):
        return frozenset(self.trouble.pods[-1:])

    async def begin(self):
        await self.trouble.edit(added(f"{ETCD}/env/-", {"name": self.VARIABLE, "value": "1e+06"}), *self.also)

    async def remains(self):
        return self.VARIABLE in str(await self.trouble.pod_spec()) or bool(await self._pods_with_option())

    async def end(self):
        variables = (await self.trouble.pod_spec())["containers"][0]["env"]
        await self.trouble.edit(
            added(f"{ETCD}/env", [variable for variable in variables if variable["name"] != self.VARIABLE])
        )
        for pod in await self._pods_with_option():
            with suppress(ApiError):  # the controller or the run was faster
                only_this = {"preconditions": {"uid": pod["metadata"]["uid"]}}
                await self.kube.delete("pods", pod["metadata"]["name"], NAMESPACE, only_this)

    async def _pods_with_option(self):
        return [
            pod
            for pod in await self.kube.list("pods", NAMESPACE)
            if pod["metadata"]["name"] in self.trouble.pods and self.VARIABLE in str(pod["spec"])
        ]


class StagedTemplate(BadTemplate):
    """The same change, which a partition holds back from every pod."""

    name, cost = "staged template", frozenset()
    also = (added("/spec/updateStrategy", {"type": "RollingUpdate", "rollingUpdate": {"partition": 3}}),)


class CannotAsk(Disturbance):
    """The members serve, but the worker's `etcdctl` in their pods gets no answer. The probes and the client do."""

    is_unseen = True

    def __init__(self, trouble):
        super().__init__(trouble)
        self.is_cure = not trouble.reading
        self._rule = Rule(self._is_question, self.act, times=None)

    @staticmethod
    def why_not(trouble):
        if not trouble.stops_members:
            return "the procedure stops no member"
        return "" if trouble.reading or callable(trouble.end_by_itself) else "no member can serve"

    async def begin(self):
        self.trouble.product.proxy.rules[NAMESPACE].insert(0, self._rule)
        if self.is_cure:
            await self.trouble.end_by_itself()

    async def end(self):
        self.trouble.product.proxy.rules[NAMESPACE].remove(self._rule)

    async def act(self, passage):
        """Pass the exec on, with each word of its command changed."""
        path, _, query = passage.call.path.partition("?")
        options = [option for option in query.split("&") if not option.startswith("command=")]
        command = urlencode([("command", self.changed(word)) for word in command_of(passage.call)])
        passage.call = replace(passage.call, path=f"{path}?{'&'.join([*options, command])}")
        return await passage.through()

    def changed(self, word):
        raise NotImplementedError

    def _is_question(self, call):
        return call.is_exec and call.path.split("/")[6] in self.trouble.pods


class WrongScheme(CannotAsk):
    name = "wrong scheme"

    def changed(self, word):
        return re.sub(r"http(s?)://", lambda found: "http://" if found[1] else "https://", word)


class WrongPort(CannotAsk):
    name = "wrong port"

    def changed(self, word):
        return word.replace(f":{CLIENT_PORT}", f":{CLIENT_PORT + 100}")


class WrongCredential(CannotAsk):
    """The client has no certificate."""

    name = "wrong credential"

    @staticmethod
    def why_not(trouble):
        return "the trouble is a wrong credential" if trouble.shape else CannotAsk.why_not(trouble)

    def changed(self, word):
        return re.sub(r"--(cert|key)=\S+", "--debug=false", word)


class FailedExec(CannotAsk):
    name = "failed exec"

    async def act(self, passage):
        return passage.answer(500, message="error dialing backend: no agent available")


CANNOT_ASK = (WrongScheme, WrongPort, WrongCredential, FailedExec)
NEW_POD_CANNOT_START = (Admission, Quota, Cordon, MissingImage, MissingMount)
DISTURBANCES = (
    EndsByItself,
    CuredByHand,
    MemberFails,
    SurvivorGoesDown,
    *NEW_POD_CANNOT_START,
    BadTemplate,
    StagedTemplate,
    *CANNOT_ASK,
)
