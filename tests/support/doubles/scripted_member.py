"""A member whose etcd a script starts: its next pod, its stopped pod, its target and its rehearsal."""

from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.pods.rehearsal_pod import RehearsalPod
from replace_etcd.kubernetes.pods.wrapper import Programs, Wrapper
from replace_etcd.settings import Settings
from tests.support.doubles.stateful_sets import stateful_set
from tests.support.scripted.script import TARGET

POD = "kube-etcd-1"
COMMAND = ["sh", "-c", "exec etcd --initial-cluster-state new"]
HELD = Pod({"metadata": {"name": POD, "uid": "held"}, "spec": {"nodeName": "node-2"}})
WRAPPER = Wrapper(Programs("/bin/etcd", ("/bin/etcdctl",), "/bin"), POD, TARGET.peer_urls, "a1")


def own_pod(**spec):
    made = stateful_set(command=COMMAND)
    made["metadata"]["uid"], made["status"] = "uid", {"updateRevision": "first"}
    made["spec"]["template"]["metadata"] = {"labels": {"app": "etcd"}}
    return new_pod(made, POD).with_spec(spec)


def target_of(own, **fields):
    claim = next(iter(own.claim_names), "")
    return TARGET.model_copy(
        update={"container": "etcd", "claim": claim, "pod_labels": {"app": "other"}} | fields
    )


def rehearsal(own, **fields):
    return RehearsalPod(own, target_of(own, **fields), Settings(), WRAPPER, "a=b", {})
