"""Observes what this identity may do. Asking first keeps forbidden requests out of the API server's audit log."""

import asyncio
from collections import Counter
from dataclasses import dataclass

from replace_etcd.diagnosis.observation.reading import if_permitted
from replace_etcd.diagnosis.observation.replica import visible_nodes
from replace_etcd.kubernetes.cluster import SERVICE
from replace_etcd.kubernetes.edits.headless_service import is_ours_to_restore
from replace_etcd.kubernetes.objects import Node, ResourceRule, StatefulSet
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.gather import gather

EVERYWHERE = "every.namespace"
"""An invalid namespace name. No RoleBinding can exist there, so its rules come only from ClusterRoleBindings."""
CONNECTIONS = 4  # an access review takes less time than the TLS handshake of another connection


@dataclass(frozen=True)
class Right:
    """An RBAC permission: one verb on one resource.

    Without a `namespace` the permission is cluster-wide; without a `name` it covers all objects of the resource.
    """

    verb: str
    group: str
    resource: str
    subresource: str = ""
    namespace: str | None = None
    name: str = ""

    def __str__(self) -> str:
        what = f"{self.resource}/{self.subresource}" if self.subresource else self.resource
        where = f"namespace {self.namespace}" if self.namespace else "cluster-wide"
        return f"{self.verb} {what}{' ' + self.name if self.name else ''} ({where})"

    def is_granted_by(self, rule: ResourceRule) -> bool:
        """Whether an RBAC rule grants this permission, given that the rule applies in the permission's namespace."""
        names = rule.resource_names
        whole = f"{self.resource}/{self.subresource}" if self.subresource else self.resource
        every = f"*/{self.subresource}" if self.subresource else "*"
        return (
            not {self.verb, "*"}.isdisjoint(rule.verbs)
            and not {self.group, "*"}.isdisjoint(rule.api_groups)
            and not {whole, every, "*"}.isdisjoint(rule.resources)
            and (not names or self.name in names)
        )


async def missing_rights(tools: Toolbox, wanted: list[Right]) -> list[str]:
    """Return a description of each wanted permission that the worker's identity lacks.

    One SelfSubjectRulesReview returns the cluster-wide rules, and one more returns the rules of a namespace. Each
    permission that those rules do not grant is checked with a SelfSubjectAccessReview.
    """
    rules = {EVERYWHERE: await tools.cluster.rules(EVERYWHERE)}

    def is_known(right: Right) -> bool:
        known = [*rules[EVERYWHERE], *rules.get(right.namespace or EVERYWHERE, ())]
        return any(right.is_granted_by(rule) for rule in known)

    for name, number in Counter(right.namespace for right in wanted if not is_known(right)).items():
        if name is not None and number > 1:
            rules[name] = await tools.cluster.rules(name)
    connections = asyncio.Semaphore(CONNECTIONS)

    async def is_granted(right: Right) -> bool:
        if is_known(right):
            return True
        async with connections:
            return await tools.cluster.permitted(
                right.verb,
                right.group,
                right.resource,
                right.namespace,
                subresource=right.subresource,
                name=right.name,
            )

    answers = await gather(*(is_granted(right) for right in wanted))
    return [str(right) for right, allowed in zip(wanted, answers, strict=True) if not allowed]


@dataclass(frozen=True)
class HeadlessService:
    """The Service that gives the new member its DNS name."""

    name: str
    publishes_unready: bool | None = None
    """None if that is not known."""
    may_patch: bool = False
    """Checked only if the Service publishes only Ready pods, as with products other than GKE on-prem."""


async def observe_service(tools: Toolbox, namespace: str, name: str) -> HeadlessService:
    """Return the Service. If an unfinished replacement has widened it, it counts as not widened."""
    if not await tools.cluster.permitted("get", "", SERVICE.plural, namespace, name=name):
        return HeadlessService(name)
    found = await tools.cluster.get(SERVICE, name, namespace)
    if found is None or (found.publishes_all_pods and not is_ours_to_restore(found)):
        return HeadlessService(name, True)
    may_patch = await tools.cluster.permitted("patch", "", SERVICE.plural, namespace, name=name)
    return HeadlessService(name, False, may_patch)


@dataclass(frozen=True)
class InPlaceLimits:
    """What may rule out the procedure in place, apart from the manifest. Nothing is read after the first obstacle."""

    missing: list[str]
    closed_service: str = ""
    """The Service, if it publishes only Ready pods and may not be patched."""
    nodes: list[Node] | None = None


async def observe_limits(
    tools: Toolbox, stateful_set: StatefulSet, wanted: list[Right], *, with_nodes: bool
) -> InPlaceLimits:
    """Return the limits. A Service that may not be read is left to the check of the new member, which warns."""
    if missing := await missing_rights(tools, wanted):
        return InPlaceLimits(missing)
    namespace, name = stateful_set.namespace, stateful_set.service_name
    if name and not await tools.cluster.permitted("patch", "", SERVICE.plural, namespace, name=name):
        service = await if_permitted(tools.cluster.get(SERVICE, name, namespace))
        if service and not service.publishes_all_pods:
            return InPlaceLimits([], name)
    return InPlaceLimits([], nodes=await visible_nodes(tools.cluster) if with_nodes else None)
