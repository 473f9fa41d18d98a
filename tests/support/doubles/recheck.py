"""A user cluster in which nothing has changed since the plan."""

from replace_etcd.kubernetes.cluster import CLAIM, NODE, POD, STATEFUL_SET, Object
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.target import Survivor
from tests.support.etcd.scripted_etcd import NAMES, ScriptedEtcd
from tests.support.scripted.script import TARGET as SCRIPTED

FLAG = FlagPlace(pointer="/spec/template/spec/containers/0/args/0", original="new", existing="existing")
TARGET = SCRIPTED.model_copy(
    update={
        "member_id": "b",
        "flag": FLAG,
        "survivors": [
            Survivor(pod="kube-etcd-0", pod_uid="uid-0", member_id="a"),
            Survivor(pod="kube-etcd-2", pod_uid="uid-2", member_id="c"),
        ],
    }
)
READY = {"conditions": [{"type": "Ready", "status": "True"}]}


def still() -> ScriptedEtcd:
    """Return the objects of the target as they are after the pod template was edited."""
    etcd = ScriptedEtcd()
    template = {"spec": {"containers": [{"name": "kube-etcd", "args": ["existing"]}]}}
    spec = {"updateStrategy": {"type": "OnDelete"}, "template": template}
    etcd.objects = {
        (STATEFUL_SET.plural, "kube-etcd"): {"metadata": {"uid": TARGET.stateful_set_uid}, "spec": spec},
        (CLAIM.plural, TARGET.claim): {"metadata": {"name": TARGET.claim, "uid": TARGET.claim_uid}},
        (NODE.plural, TARGET.node): {
            "metadata": {"name": TARGET.node, "uid": TARGET.node_uid},
            "spec": {"unschedulable": True},
            "status": READY,
        },
        **{
            (POD.plural, name): _pod(name, uid)
            for name, uid in zip(NAMES, ("uid-0", "uid-1", "uid-2"), strict=True)
        },
    }
    return etcd


def _pod(name: str, uid: str, *claims: str) -> Object:
    volumes = [{"persistentVolumeClaim": {"claimName": claim}} for claim in claims]
    return {"metadata": {"name": name, "uid": uid}, "spec": {"volumes": volumes}}
