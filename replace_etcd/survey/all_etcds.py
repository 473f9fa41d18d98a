"""Finds the etcd clusters of an admin cluster, lists their pods and nodes once, and diagnoses each cluster.

`survey` runs this in a worker, and `diagnose` in the command's own process, so the two cannot disagree.
"""

from collections import Counter, defaultdict
from collections.abc import Container
from dataclasses import dataclass
from functools import partial

from replace_etcd.diagnosis.evidence.health import is_only_sampled
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.kubernetes.cluster import NODE, POD
from replace_etcd.kubernetes.nearby import selector_text
from replace_etcd.kubernetes.pods.member_pods import read_member_pods, read_nodes_of_members
from replace_etcd.models.large_database import FullComparison
from replace_etcd.observation.observe import with_every_key_compared
from replace_etcd.observation.value import STATUS
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.toolbox import Toolbox
from replace_etcd.survey.hosted_etcds import Describe, find_etcds, some_of
from replace_etcd.survey.many_etcds import EtcdSurvey, ExaminedEtcd

GRANT_PODS = "grant list on pods"
GRANT_LOGS = "grant get on pods/log, or the causes of crashes stay unknown"
NO_NODES = "nodes may not be listed, so a dead one is noticed late: grant list on nodes"
FEW_ETCDS = 10
"""Up to this many clusters, `diagnose` compares the data of each. That reads every database in full."""
DIAGNOSE_SECONDS, SECONDS_FOR_EACH = 60.0, 0.05
"""The time limit of `diagnose` above `FEW_ETCDS`. It exceeds a survey's, because a late answer is better than none."""


@dataclass(frozen=True)
class AllEtcds:
    """The etcd clusters that were found, and messages about missing permissions."""

    etcds: list[ExaminedEtcd]
    not_seen: list[str]
    """The permissions without which a cluster may have been missed."""
    not_read: list[str]
    """The permissions without which the evidence is less complete."""


def is_thorough(namespace: str | None, count: int, *, trusts_ready: bool) -> bool:
    """Whether each of `count` clusters is examined in full."""
    return namespace is not None or (not trusts_ready and count <= FEW_ETCDS)


async def examine_all(
    tools: Toolbox,
    namespace: str | None,
    describe: Describe,
    *,
    trusts_ready: bool = True,
    failed: Container[str] = (),
    suspects: Container[str] = (),
    comparison: FullComparison | None = None,
) -> AllEtcds:
    """Diagnose the clusters of a namespace, or of all. Without `trusts_ready`, Ready pods do not prove health.

    `failed` has the resources whose read has failed in a `forgiving` client. They are not reported as forbidden.
    In the namespaces of `suspects`, the members are asked even if all pods are Ready.
    Without `comparison`, no more than a sample is read of a large database.
    """
    found, not_seen = await find_etcds(tools, namespace, describe)
    members = [(etcd, stateful_set, pod) for etcd, stateful_set in found for pod in stateful_set.pod_names]
    containers = {(etcd.namespace, pod): etcd.container for etcd, _, pod in members}
    selectors = {selector_text(stateful_set.selector) for _, stateful_set in found}
    thoroughly = is_thorough(namespace, len(found), trusts_ready=trusts_ready)
    pods = await read_member_pods(tools, containers, selectors, whole=thoroughly)
    claims = {(etcd.namespace, pod): stateful_set.claim_names(pod) for etcd, stateful_set, pod in members}
    pods, nodes = await read_nodes_of_members(tools, pods, claims)
    if pods.forbidden and POD.plural not in failed:
        not_seen.append(f"no pod may be read in {some_of(pods.forbidden)}: {GRANT_PODS}")
    not_read = [NO_NODES] if nodes is None and NODE.plural not in failed else []
    seconds = None if trusts_ready else DIAGNOSE_SECONDS + SECONDS_FOR_EACH * len(found)
    survey = EtcdSurvey(
        tools.settings,
        EtcdClient(tools),
        pods,
        nodes,
        tools,
        seconds=seconds,
        suspects=suspects,
        has_deadline=trusts_ready or not thoroughly,
    )
    examine = partial(survey.examine, thoroughly=thoroughly, trusts_ready=trusts_ready)
    in_namespace = Counter(etcd.namespace for etcd, _ in found)
    etcds = await gather(*(examine(*each, is_alone=in_namespace[each[0].namespace] == 1) for each in found))

    async def compared_in_full(first: ExaminedEtcd, seconds: int) -> ExaminedEtcd:
        if first.has_problem or first.evidence is None or not is_only_sampled(first.evidence):
            return first
        evidence = await with_every_key_compared(tools, first.evidence, seconds)
        is_alone = in_namespace[first.etcd.namespace] == 1
        return await examine(first.etcd, evidence.stateful_set, is_alone=is_alone, evidence=evidence)

    if (
        comparison
        and thoroughly
        and (comparison.beside_problems or not any(each.has_problem for each in etcds))
    ):
        etcds = await gather(*(compared_in_full(each, comparison.seconds) for each in etcds))
    if survey.without_logs:
        not_read.append(f"no log may be read in {some_of(survey.without_logs)}: {GRANT_LOGS}")
    unread: dict[str, set[str]] = defaultdict(set)
    for each in etcds:
        for fact in each.evidence.all_unread if each.evidence else ():
            unread[fact.what].add(each.etcd.namespace)
    for what in sorted(unread.keys() - {STATUS, "nodes"}):
        not_read.append(
            f"{what} could not be read in {some_of(unread[what])}, so the diagnosis is less exact"
        )
    return AllEtcds(list(etcds), not_seen, not_read)
