"""Which Kubernetes cluster a plan is for, and the evidence by which two kubeconfigs are known to reach one cluster."""

from replace_etcd.models import Message
from replace_etcd.models.target import IfSet


def task_queue_of(admin_cluster: str) -> str:
    """Return the default task queue of an admin cluster, whose name may be empty."""
    return f"replace-etcd.{admin_cluster}" if admin_cluster else "replace-etcd"


class ClusterIdentity(Message):
    """A cluster as one client sees it. Clients differ in names and addresses, so only UIDs are compared."""

    name: str = ""
    """The worker's `REPLACE_ETCD_ADMIN_CLUSTER`, else the context of the kubeconfig; empty if there is neither."""
    server: str = ""
    uid: IfSet[str] = ""
    """The UID of the namespace `kube-system`; empty if it was not read."""
    stateful_sets: IfSet[dict[str, str]] = {}
    """The UIDs of a few StatefulSets by `NAMESPACE/NAME`, for a client or a worker that may not read `kube-system`."""

    def __str__(self) -> str:
        words = [self.name, self.server and f"at {self.server}", self.uid and f"(kube-system {self.uid[:8]})"]
        return " ".join(["cluster", *filter(None, words)])
