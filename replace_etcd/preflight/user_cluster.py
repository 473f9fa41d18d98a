"""Preflight: checks the OnPremUserCluster of GKE on-prem: its release, kubeception, and that no upgrade is under way.

The user cluster's controllers rewrite the StatefulSet during an upgrade, and their conditions are not fully documented.
So several signs count, and the evidence names each: the kstatus convention (`Reconciling` is true), `Ready` being false
for a reason such as an upgrade, and a generation that the controller has not observed
(https://github.com/kubernetes-sigs/cli-utils/blob/master/pkg/kstatus/README.md).
"""

import re

from replace_etcd.kubernetes.objects import StatusCondition, UserCluster
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.kubernetes.shapes.known_shapes import KUBECEPTION
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.value import Unread
from replace_etcd.preflight.credentials.rights import GRANT
from replace_etcd.preflight.facts import Manifest, Unfinished
from replace_etcd.settings import Settings

OF_VENDOR = ("kubeception", "release of GKE on-prem", "user cluster", "no upgrade")
NEWEST_RELEASE = (1, 31)
"""The last release of GKE on-prem with kubeception."""
ASK_THE_VENDOR = Remedy.of(
    "contact Google's Cloud Customer Care",
    why="this procedure is only for kubeception, and not for Controlplane V2",
)
# Words that indicate a change in progress, in the type of a true condition or in the reason of a false `Ready`.
WORK = re.compile(
    r"(reconcil|upgrad|updat|progress|creat|delet|terminat|provision|install|migrat|resiz|rotat|rolling)",
    re.IGNORECASE,
)
UNDER_WAY = re.compile(rf"{WORK.pattern}\w*ing$|in_?progress$", re.IGNORECASE)


def check_user_cluster(owner: UserCluster | Unread | None) -> list[Check]:
    """Refuse a user cluster without kubeception, or one that is being upgraded."""
    if owner is None or isinstance(owner, Unread):
        return []
    checks = []
    release = owner.version
    if (parse_version(release) or NEWEST_RELEASE) > NEWEST_RELEASE:
        evidence = f"the user cluster has release {release}, and kubeception ended with 1.31"
        checks.append(Check.refuse("release of GKE on-prem", evidence, ASK_THE_VENDOR))
    is_v2 = owner.has_control_plane_v2
    evidence = "Controlplane V2 is enabled" if is_v2 else "kubeception, Controlplane V2 is not enabled"
    checks.append(Check.require("user cluster", not is_v2, evidence, ASK_THE_VENDOR))
    return [*checks, _check_no_upgrade(owner)]


def _check_no_upgrade(owner: UserCluster) -> Check:
    if signs := work_under_way(owner):
        return Check.refuse(
            "no upgrade", signs, Remedy.of("wait until the upgrade or update has ended").then_start_again()
        )
    if doubts := unclear_conditions(owner):
        remedy = "check that no upgrade or update of the user cluster is under way"
        return Check.warn("no upgrade", doubts, remedy)
    return Check.ok("no upgrade", "neither an upgrade nor a change of the user cluster is under way")


def check_owner_is_known(owner: UserCluster | Unread | None, name: str, settings: Settings) -> list[Check]:
    """Report a missing or unreadable OnPremUserCluster. That matters only for the vendor's etcd."""
    if isinstance(owner, Unread):
        return [Check.refuse("kubeception", f"could not be checked: {owner.why}", GRANT)]
    if owner is None:
        missing = f"onpremuserclusters {name}{settings.management_namespace_suffix}/{name}"
        return [Check.warn("user cluster", f"there is no {missing} that says whether this is kubeception")]
    return []


def for_resumption(checks: list[Check], unfinished: Unfinished) -> list[Check]:
    """Only warn if a run in place has removed the member: etcd needs the new member, and the run edits no template."""
    record, target = unfinished.record, unfinished.target
    is_removed = record and unfinished.is_past_the_removal and record.furthest is not Phase.REMOVING
    if is_removed and target and not target.procedure.uses_template:
        return [each.model_copy(update={"verdict": Verdict.WARN}) for each in checks]
    return checks


def for_product(checks: list[Check], manifest: Manifest) -> list[Check]:
    """Keep the checks of the OnPremUserCluster, and the vendor's words, only for an etcd that may be the vendor's.

    Those checks run before the StatefulSet is known, because with Controlplane V2 there is none. An etcd of no known
    product keeps them if the object exists.
    """
    etcd = read_etcd(manifest.stateful_set)
    if etcd and etcd.recognised_as not in ("", KUBECEPTION):
        checks = [check for check in checks if check.name not in OF_VENDOR]
    if manifest.is_vendors:
        return checks
    return [
        each.model_copy(update={"name": "API server"}) if each.name == "admin cluster" else each
        for each in checks
    ]


def parse_version(text: str) -> tuple[int, int] | None:
    """Return major and minor of `v1.34.4` or `1.29.0-gke.1456`; None for anything else."""
    found = re.match(r"v?(\d+)\.(\d+)", text)
    return (int(found[1]), int(found[2])) if found else None


def work_under_way(owner: UserCluster) -> list[str]:
    """Return every sign that an upgrade, a change or a deletion is under way."""
    signs = []
    if owner.is_terminating:
        signs.append(f"it is being deleted since {owner.deletion_timestamp}")
    observed = owner.observed_generation
    if observed is not None and observed < owner.generation:
        signs.append(f"its controller has observed generation {observed}, not yet {owner.generation}")
    return signs + [_text(condition) for condition in owner.conditions if _is_work(condition)]


def unclear_conditions(owner: UserCluster) -> list[str]:
    """Return the conditions that neither show nor rule out a change: Unknown, or not Ready for another reason."""
    if not owner.conditions:
        return ["it reports no conditions"]
    return [
        _text(condition)
        for condition in owner.conditions
        if not _is_work(condition)
        and (condition.status == "Unknown" or (_is_ready(condition) and not condition.is_true))
    ]


def _is_work(condition: StatusCondition) -> bool:
    reason = condition.reason
    if condition.is_true:
        return bool(UNDER_WAY.search(condition.type))
    return _is_ready(condition) and bool(WORK.search(reason)) and not re.search(r"(fail|error)", reason, re.I)


def _is_ready(condition: StatusCondition) -> bool:
    return condition.type.lower() in ("ready", "available", "clusterrunning")


def _text(condition: StatusCondition) -> str:
    stated = f"{condition.type} is {condition.status or None}"
    parts = [stated, condition.reason, condition.message]
    return ": ".join(part for part in parts if part)[:300]
