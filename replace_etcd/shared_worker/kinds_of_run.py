"""Tells `doctor` which kinds of run the permissions and the settings allow, before an incident shows that.

An installation may leave a kind out on purpose, so `doctor` only warns.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from replace_etcd.diagnosis.observation.permissions import Right, missing_rights
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.plan import Check
from replace_etcd.models.recovery import RECORD_SUFFIX
from replace_etcd.models.remedy import Remedy
from replace_etcd.recovery.target import RIGHTS
from replace_etcd.replacement.preflight import rights
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.settings import Settings

NAME = "kinds of run"
IN_PLACE = "replacement in place"
RUNBOOK = "replacement by the runbook"
MOVE = "move to a new volume"
DRILL = "drill"
REPAIR = "repair"
RESTORE = "restore"
HELM_VALUES = {
    IN_PLACE: "patchPods=true",
    RUNBOOK: "userClusters",
    MOVE: "clusterWide=true,newVolumes=true,createClaims=true",
    DRILL: "drill=true",
    REPAIR: "recovery=true",
    RESTORE: "recovery=true",
}


async def check_kinds_of_run(
    tools: Toolbox, named: Sequence[Settings], namespace: str, *, is_vendors: bool
) -> list[Check]:
    """Report the permitted kinds, and warn of each other kind. `named` has one `Settings` per etcd, with its names."""
    needed: dict[str, list[Right]] = defaultdict(list)
    for settings in named:
        for kind, kind_rights in _rights_by_kind(settings, namespace, is_vendors=is_vendors).items():
            needed[kind] += [replace(right, namespace=right.namespace or None) for right in kind_rights]
    wanted = dict.fromkeys(right for kind_rights in needed.values() for right in kind_rights)
    lacking = await missing_rights(tools, [*wanted])

    warnings: dict[str, Check] = {}
    if tools.settings.snapshot_dir is None:
        warnings[RESTORE] = Check.warn(RESTORE, "no snapshot can be kept", "set REPLACE_ETCD_SNAPSHOT_DIR")
    for kind, kind_rights in needed.items():
        if missing := [right for right in lacking if right in map(str, kind_rights)]:
            grant = Remedy.of("grant these permissions").otherwise(
                f"if you use Helm, name the namespace and set {HELM_VALUES[kind]}"
            )
            remedy = grant if namespace else "name a namespace, to check the permissions there"
            warnings[kind] = Check.warn(kind, rights.evidence_of(missing, len(kind_rights)), remedy)

    where = f"in {namespace or 'every namespace'}"
    if permitted := [kind for kind in needed if kind not in warnings]:
        return [Check.ok(NAME, f"permitted {where}: {enumerated(permitted)}"), *warnings.values()]
    return [Check.warn(NAME, f"no kind is permitted {where}", rights.GRANT), *warnings.values()]


def _rights_by_kind(settings: Settings, namespace: str, *, is_vendors: bool) -> dict[str, list[Right]]:
    in_place, _ = rights.in_place_rights(settings, namespace, is_shared=False)
    runbook = rights.rights(settings, namespace, whole_node=False, is_vendors=is_vendors)
    common = [right for right in in_place if right in runbook]
    names = {"statefulsets": settings.stateful_set, "configmaps": settings.record + RECORD_SUFFIX}
    recovery = common + [
        Right(verb, group, resource, namespace=namespace, name=names.get(resource, ""))
        for verb, group, resource in RIGHTS
    ]
    by_default, replacement = (RUNBOOK, runbook) if is_vendors else (IN_PLACE, in_place)
    return {
        by_default: replacement,
        DRILL: [*replacement, *rights.drill_rights(namespace)],
        MOVE: [*replacement, *rights.new_volume_rights(namespace), *rights.volume_trial_rights(namespace)],
        REPAIR: [*recovery, *rights.revision_rights(namespace)],
        RESTORE: recovery,
    }
