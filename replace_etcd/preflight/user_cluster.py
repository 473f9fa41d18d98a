"""Preflight: checks the OnPremUserCluster of GKE on-prem: its release, kubeception, and that no upgrade is under way.

The user cluster's controllers rewrite the StatefulSet during an upgrade, and their conditions are not fully documented.
So several signs count, and the evidence names each: the kstatus convention (`Reconciling` is true), `Ready` being false
for a reason such as an upgrade, and a generation that the controller has not observed
(https://github.com/kubernetes-sigs/cli-utils/blob/master/pkg/kstatus/README.md).
"""

import re

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.kubernetes.shapes.known_shapes import KUBECEPTION
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.credentials.rights import GRANT
from replace_etcd.preflight.state import PreflightState

OF_VENDOR = ("kubeception", "release of GKE on-prem", "user cluster", "no upgrade")
NEWEST_RELEASE = (1, 31)
"""The last release of GKE on-prem with kubeception."""
# Words that indicate a change in progress, in the type of a true condition or in the reason of a false `Ready`.
WORK = re.compile(
    r"(reconcil|upgrad|updat|progress|creat|delet|terminat|provision|install|migrat|resiz|rotat|rolling)",
    re.IGNORECASE,
)
UNDER_WAY = re.compile(rf"{WORK.pattern}\w*ing$|in_?progress$", re.IGNORECASE)


def check_user_cluster(state: PreflightState, owner: Object | Unread | None) -> None:
    """Refuse a user cluster without kubeception, or one that is being upgraded."""
    if owner is None or isinstance(owner, Unread):
        state.owner_not_read, state.owner_is_missing = owner.why if owner else "", owner is None
        return
    release = str(owner["spec"].get("gkeOnPremVersion") or "")
    if (parse_version(release) or NEWEST_RELEASE) > NEWEST_RELEASE:
        evidence = f"the user cluster has release {release}, and kubeception ended with 1.31"
        way_out = (
            "this procedure is for kubeception clusters only: follow the vendor's page for Controlplane V2"
        )
        state.findings.refuse("release of GKE on-prem", evidence, way_out)
    v2 = owner["spec"].get("enableControlplaneV2") is True
    evidence = "Controlplane V2 is enabled" if v2 else "kubeception, Controlplane V2 is not enabled"
    state.findings.judge("user cluster", not v2, evidence, "this procedure is for kubeception clusters only")
    _check_no_upgrade(state, owner)


def _check_no_upgrade(state: PreflightState, owner: Object) -> None:
    """Refuse during an upgrade, when the user cluster's controllers would overwrite every edit of the StatefulSet."""
    if signs := work_under_way(owner):
        state.findings.refuse("no upgrade", "; ".join(signs), "wait until it has ended, then start again")
    elif doubts := unclear_conditions(owner):
        way_out = "check that no upgrade or update of the user cluster is under way"
        state.findings.warn("no upgrade", "; ".join(doubts), way_out)
    else:
        state.findings.ok("no upgrade", "neither an upgrade nor a change of the user cluster is under way")


def settle_checks_of_vendor(state: PreflightState) -> None:
    """Keep the checks of the OnPremUserCluster only for an etcd that may be the vendor's.

    Those checks run before the StatefulSet is known, because with Controlplane V2 there is none. An etcd of no known
    product keeps them if the object exists. A missing or unreadable object matters only for the vendor's etcd.
    """
    settings, name = state.tools.settings, state.namespace
    etcd = read_etcd(state.stateful_set)
    if etcd and etcd.recognised_as not in ("", KUBECEPTION):
        state.findings.checks[:] = [check for check in state.findings.checks if check.name not in OF_VENDOR]
    for index, check in enumerate(state.findings.checks):
        if check.name == "admin cluster" and not state.is_vendors:
            state.findings.checks[index] = check.model_copy(update={"name": "API server"})
    if state.is_vendors and state.owner_not_read:
        state.findings.refuse("kubeception", f"could not be checked: {state.owner_not_read}", GRANT)
    elif state.is_vendors and state.owner_is_missing:
        owner = f"onpremuserclusters {name}{settings.management_namespace_suffix}/{name}"
        state.findings.warn("user cluster", f"there is no {owner} that says whether this is kubeception")


def parse_version(text: str) -> tuple[int, int] | None:
    """Return major and minor of `v1.34.4` or `1.29.0-gke.1456`; None for anything else."""
    found = re.match(r"v?(\d+)\.(\d+)", text)
    return (int(found[1]), int(found[2])) if found else None


def work_under_way(owner: Object) -> list[str]:
    """Return every sign that an upgrade, a change or a deletion is under way."""
    metadata, status = owner["metadata"], owner.get("status") or {}
    signs = []
    if metadata.get("deletionTimestamp"):
        signs.append(f"it is being deleted since {metadata['deletionTimestamp']}")
    seen, wanted = status.get("observedGeneration"), metadata.get("generation")
    if seen is not None and wanted is not None and seen < wanted:
        signs.append(f"its controller has observed generation {seen}, not yet {wanted}")
    return signs + [_text(condition) for condition in _conditions(owner) if _is_work(condition)]


def unclear_conditions(owner: Object) -> list[str]:
    """Return the conditions that neither show nor rule out a change: Unknown, or not Ready for another reason."""
    conditions = _conditions(owner)
    if not conditions:
        return ["it reports no conditions"]
    return [
        _text(c)
        for c in conditions
        if not _is_work(c) and (c.get("status") == "Unknown" or (_is_ready(c) and c.get("status") != "True"))
    ]


def _is_work(condition: Object) -> bool:
    kind, value = condition["type"], condition.get("status")
    reason = condition.get("reason") or ""
    if value == "True":
        return bool(UNDER_WAY.search(kind))
    return _is_ready(condition) and bool(WORK.search(reason)) and not re.search(r"(fail|error)", reason, re.I)


def _is_ready(condition: Object) -> bool:
    return str(condition["type"]).lower() in ("ready", "available", "clusterrunning")


def _conditions(owner: Object) -> list[Object]:
    return (owner.get("status") or {}).get("conditions") or []


def _text(condition: Object) -> str:
    stated = f"{condition['type']} is {condition.get('status')}"
    parts = [stated, condition.get("reason"), condition.get("message")]
    return ": ".join(part for part in parts if part)[:300]
