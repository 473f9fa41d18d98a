"""Preflight: every right that a step uses, checked before anything changes. This is the only list of them.

A missing right would otherwise fail a step in the middle, perhaps after the removal. A test compares this list with
`deploy/kubernetes/rbac.yaml`.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.edits.disruption_budget import usual_budget_name
from replace_etcd.kubernetes.placement.nodes import NODE_LEASES
from replace_etcd.kubernetes.shapes.flag_in_config_map import copy_name
from replace_etcd.kubernetes.shapes.hosted_etcd import is_of_runbook
from replace_etcd.preflight.state import PreflightState
from replace_etcd.runtime.gather import gather
from replace_etcd.settings import Settings
from replace_etcd.toolbox import Toolbox


@dataclass(frozen=True)
class Right:
    """One verb on one resource: in a namespace or (None) everywhere, on one object or (no name) on all of them."""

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

    def is_granted_by(self, rule: Object) -> bool:
        """Whether a rule that holds in its namespace grants it, as RBAC reads rules."""
        names = rule.get("resourceNames") or []
        whole = f"{self.resource}/{self.subresource}" if self.subresource else self.resource
        every = f"*/{self.subresource}" if self.subresource else "*"
        return (
            not {self.verb, "*"}.isdisjoint(rule.get("verbs") or [])
            and not {self.group, "*"}.isdisjoint(rule.get("apiGroups") or [])
            and not {whole, every, "*"}.isdisjoint(rule.get("resources") or [])
            and (not names or self.name in names)
        )


EVERYWHERE = "every.namespace"
"""No namespace can have this name, nor a RoleBinding be in it: what holds there, a ClusterRoleBinding grants."""
CONNECTIONS = 4  # a question takes less time than the TLS handshake of another connection
GRANT = "grant them to the worker's identity: deploy/kubernetes/rbac.yaml has them all"
GRANT_READING = f"without them, some checks of the new member can only warn: {GRANT}"
FOR_PEOPLE = "without them no Events are written, or none are quoted where a pod cannot be created"
FOR_DIAGNOSIS = f"without the log, a member that crashes is replaced although the cause is not known: {GRANT}"
GRANT_NAMES = f"objects whose names are not known are not found without them: {GRANT}"
GRANT_LIST = "grant list of configmaps cluster-wide, or set REPLACE_ETCD_NAMESPACES to the user clusters"


async def check_rights(state: PreflightState) -> None:
    """Check each right, and name all that are missing."""
    settings = with_names(state.tools.settings, state.stateful_set_name, state.pdb_name)
    is_vendors = is_of_runbook(state.stateful_set, state.tools.settings.stateful_set)
    wanted = rights(settings, state.namespace, whole_node=state.drains_node, is_vendors=is_vendors)
    wanted += new_volume_rights(state.namespace) if state.request.new_volume else []
    if copy_name(settings) in (state.flag.original, state.flag.existing):
        wanted += copy_rights(settings, state.namespace)
    helpful = (
        ("permissions, for people", event_rights(state.namespace), FOR_PEOPLE),
        ("permissions, for the diagnosis", log_rights(state.namespace), FOR_DIAGNOSIS),
        ("permissions, for checks", template_rights(state.namespace), GRANT_READING),
        *([] if is_vendors else [("permissions, for names", name_rights(state.namespace), GRANT_NAMES)]),
    )
    asked = [*wanted, *(right for _, rights, _ in helpful for right in rights)]
    lacks = await missing_rights(state.tools, asked)
    missing = [str(right) for right in wanted if str(right) in lacks]
    state.findings.judge("permissions", not missing, evidence_of(missing, len(wanted)), GRANT)
    for name, wanted, otherwise in helpful:
        if missing := [str(right) for right in wanted if str(right) in lacks]:
            state.findings.warn(name, evidence_of(missing, len(wanted)), otherwise)


def with_names(settings: Settings, stateful_set: str, pdb: str = "") -> Settings:
    """Return the settings with the names of the objects in one user cluster, which its rights may be limited to."""
    pdb = pdb or usual_budget_name(stateful_set, settings)
    return settings.model_copy(update={"stateful_set": stateful_set, "pdb": pdb})


async def missing_rights(tools: Toolbox, wanted: list[Right]) -> list[str]:
    """Return the rights that the worker's identity lacks, in words.

    One question tells the rules that hold everywhere, and one those of a whole namespace. What they do not grant is
    asked with a SelfSubjectAccessReview each.
    """
    rules = {EVERYWHERE: await tools.cluster.rules(EVERYWHERE)}

    def is_known(right: Right) -> bool:
        known = [*rules[EVERYWHERE], *rules.get(right.namespace or EVERYWHERE, ())]
        return any(right.is_granted_by(rule) for rule in known)

    for name, number in Counter(right.namespace for right in wanted if not is_known(right)).items():
        if name is not None and number > 1:
            rules[name] = await tools.cluster.rules(name)
    turns = asyncio.Semaphore(CONNECTIONS)

    async def is_granted(right: Right) -> bool:
        if is_known(right):
            return True
        async with turns:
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


def evidence_of(missing: list[str], asked: int) -> str:
    """Write the result of the check."""
    return f"missing: {', '.join(missing)}" if missing else f"all {asked} are granted"


def rights(
    settings: Settings, user_cluster: str, *, whole_node: bool, is_vendors: bool = True
) -> list[Right]:
    """Return each right that a replacement in this user cluster needs.

    `whole_node` adds those of the drain; `is_vendors` that on the vendor's object, which other products lack.
    """
    return [
        *_namespace_rights(settings, user_cluster),
        *(_owner_rights(settings, user_cluster) if is_vendors else ()),
        *_shared_rights(settings),
        *_cluster_rights(),
        *(_drain_rights() if whole_node else ()),
    ]


def event_rights(user_cluster: str) -> list[Right]:
    """Return the rights to write Events, and to quote them; a replacement also works without them."""
    return [Right(verb, "", "events", namespace=user_cluster) for verb in ("create", "list")]


def log_rights(user_cluster: str) -> list[Right]:
    """Return the right to read why a member crashes; a replacement also works without it."""
    return [Right("get", "", "pods", "log", user_cluster)]


def template_rights(user_cluster: str) -> list[Right]:
    """Return the rights to read the Service and the ConfigMaps that the pod template names, whatever they are called.

    Without them a replacement goes on, and what cannot be read is a warning.
    """
    return [Right("get", "", resource, namespace=user_cluster) for resource in ("services", "configmaps")]


def name_rights(user_cluster: str) -> list[Right]:
    """Return the rights for products other than the vendor's: to find their objects, and to widen their Service."""
    return [
        Right("list", "apps", "statefulsets", namespace=user_cluster),
        Right("list", "policy", "poddisruptionbudgets", namespace=user_cluster),
        Right("patch", "", "services", namespace=user_cluster),
    ]


def new_volume_rights(user_cluster: str) -> list[Right]:
    """Return the rights to leave a volume on a dead node: to keep it, and to let its claim be created again."""
    return [
        Right("delete", "", "persistentvolumeclaims", namespace=user_cluster),
        Right("list", "", "persistentvolumes"),
        Right("patch", "", "persistentvolumes"),
        Right("get", "storage.k8s.io", "storageclasses"),
    ]


def copy_rights(settings: Settings, user_cluster: str) -> list[Right]:
    """Return the rights on the copy of a ConfigMap that has the flag `--initial-cluster-state`."""
    name = copy_name(settings)
    return [
        Right(verb, "", "configmaps", namespace=user_cluster, name=name)
        for verb in ("get", "update", "delete")
    ]


def common_rights(settings: Settings) -> list[Right]:
    """Return the rights that are needed for every user cluster."""
    return [*_shared_rights(settings), *_cluster_rights(), *_drain_rights()]


def janitor_rights(settings: Settings) -> list[Right]:
    """Return the rights to find the records of runs that were ended from outside."""
    if settings.janitor_interval_seconds == 0:
        return []
    if not settings.namespaces:
        return [Right("list", "", "configmaps")]
    return [
        Right("get", "", "configmaps", namespace=each, name=settings.record) for each in settings.namespaces
    ]


def _namespace_rights(settings: Settings, space: str) -> Iterable[Right]:
    """A right to create has no name. The pods are the failed one, the survivors and the utility Pod."""
    for verb in ("get", "list", "watch", "create", "delete"):
        yield Right(verb, "", "pods", namespace=space)
    yield Right("create", "", "pods", "eviction", space)
    for verb in (
        "get",
        "create",
    ):  # an exec by WebSocket is a get, and since Kubernetes 1.35 a create as well
        yield Right(verb, "", "pods", "exec", space)
    for verb in ("get", "list", "watch", "patch"):
        yield Right(verb, "apps", "statefulsets", namespace=space, name=settings.stateful_set)
    yield Right("create", "policy", "poddisruptionbudgets", namespace=space)
    for verb in ("get", "patch", "delete"):
        yield Right(verb, "policy", "poddisruptionbudgets", namespace=space, name=settings.pdb)
    yield Right("create", "", "configmaps", namespace=space)
    for verb in ("get", "update", "delete"):
        yield Right(verb, "", "configmaps", namespace=space, name=settings.record)
    yield Right("get", "", "persistentvolumeclaims", namespace=space)


def _owner_rights(settings: Settings, user_cluster: str) -> Iterable[Right]:
    management = user_cluster + settings.management_namespace_suffix
    group, owners = "onprem.cluster.gke.io", "onpremuserclusters"
    yield Right("get", group, owners, namespace=management, name=user_cluster)


def _shared_rights(settings: Settings) -> Iterable[Right]:
    yield Right("get", "coordination.k8s.io", "leases", namespace=NODE_LEASES)
    namespace, _, name = settings.stop_config_map.partition("/")
    yield Right("get", "", "configmaps", namespace=namespace, name=name)


def _cluster_rights() -> Iterable[Right]:
    for verb in ("get", "list", "watch", "patch"):
        yield Right(verb, "", "nodes")
    yield Right("get", "", "persistentvolumes")


def _drain_rights() -> Iterable[Right]:
    for verb in ("list", "watch"):
        yield Right(verb, "", "pods")
    yield Right("create", "", "pods", "eviction")
