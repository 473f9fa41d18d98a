"""Recognises a StatefulSet that was scaled down below its membership. The volumes without a pod may be the newest."""

from itertools import count

from replace_etcd.cluster import CLAIM, AdminCluster, Object
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.kubernetes.ordinals import first_ordinal
from replace_etcd.kubernetes.pods.member_pods import claim_names
from replace_etcd.kubernetes.shapes.pod_template import option
from replace_etcd.models.way_out import WayOut


async def claims_without_replica(cluster: AdminCluster, stateful_set: Object) -> dict[str, str]:
    """Return, by pod, the claims that remain from a scale-down: those of consecutive ordinals after the last pod's."""
    metadata, kept = stateful_set["metadata"], dict[str, str]()
    for ordinal in count(first_ordinal(stateful_set) + stateful_set["spec"]["replicas"]):
        pod = f"{metadata['name']}-{ordinal}"
        names = claim_names(stateful_set, pod)
        claim = await cluster.get(CLAIM, names[0], metadata["namespace"]) if names else None
        if claim is None or "deletionTimestamp" in claim["metadata"]:
            break
        kept[pod] = names[0]
    return kept


def of_members(claims: dict[str, str], container: Object) -> dict[str, str]:
    """Leave out the claims whose pods `--initial-cluster` does not name, unless a script computes that flag."""
    entries = (option(container, "initial-cluster") or "").split(",")
    if not all("=" in entry and "$" not in entry.partition("=")[0] for entry in entries):
        return claims
    names = {entry.partition("=")[0] for entry in entries}
    hosts = {entry.partition("//")[2].partition(":")[0].partition(".")[0] for entry in entries}
    return {pod: claim for pod, claim in claims.items() if pod in names | hosts}


def way_to_scale_back(stateful_set: Object, claims: dict[str, str]) -> tuple[str, WayOut]:
    """Return the evidence of a scale-down, and its remedy."""
    namespace, name = stateful_set["metadata"]["namespace"], stateful_set["metadata"]["name"]
    replicas = stateful_set["spec"]["replicas"]
    evidence = f"{namespace}/{name} was scaled down to {replicas}: no pod uses the data in {', '.join(claims.values())}"
    scale = kubectl(namespace, "scale", "statefulset", name, f"--replicas={replicas + len(claims)}")
    return evidence, WayOut(sentence="scale it back, which restarts no pod", commands=[scale])
