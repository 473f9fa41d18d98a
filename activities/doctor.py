"""The read-only activity of `doctor`: checks the worker's admin cluster, permissions, settings and access to etcd."""

import os
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, version

from replace_etcd.cluster import PDB, Object
from replace_etcd.errors import Forbidden, ReplacementError
from replace_etcd.kubernetes.edits.disruption_budget import usual_budget_name
from replace_etcd.kubernetes.fleet_stop import stop_reason
from replace_etcd.kubernetes.ordinals import first_pod
from replace_etcd.kubernetes.shapes.config_maps import read_config_maps
from replace_etcd.kubernetes.shapes.flag_in_config_map import copy_name, find_flag_anywhere
from replace_etcd.kubernetes.shapes.hosted_etcd import container_name, is_of_runbook, read_etcd
from replace_etcd.kubernetes.shapes.pod_template import NotFound, container_index
from replace_etcd.models.doctor import DoctorRequest, DoctorResult
from replace_etcd.preflight.credentials.rights import (
    GRANT,
    GRANT_LIST,
    Right,
    common_rights,
    _drain_rights as drain_rights,
    evidence_of,
    janitor_rights,
    missing_rights,
    rights,
    with_names,
)
from replace_etcd.preflight.node_holders import report_all_node_holders
from replace_etcd.preflight.state import Findings
from replace_etcd.preflight.stateful_set.budget import find_budget
from replace_etcd.preflight.stateful_set.lookup import find_stateful_set
from replace_etcd.snapshot.on_worker import host
from replace_etcd.step import FIRST, step
from replace_etcd.survey.one_etcd import check_health
from replace_etcd.toolbox import Toolbox


class DoctorActivities:
    """The activity that checks the worker's own setup."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step(attempt=30, total=60, priority=FIRST)
    async def diagnose(self, request: DoctorRequest) -> DoctorResult:
        """Run every check of the worker's setup. An error in a check is reported as a refusal, and the others run."""
        findings = Findings()
        checks = [
            self._admin_cluster,
            self._rights,
            self._janitor,
            self._stop,
            self._node_lock,
            self._settings,
        ]
        if request.user_cluster:
            checks += [self._user_cluster]
        for check in checks:
            try:
                await check(findings, request.user_cluster or "")
            except ReplacementError as error:
                name = check.__name__.strip("_").replace("_", " ")
                way_out = "see the worker's log, and check its KUBECONFIG"
                findings.refuse(name, f"could not be checked: {error}", way_out)
        return DoctorResult(checks=findings.checks, host=host(), version=_version())

    async def _admin_cluster(self, findings: Findings, _: str) -> None:
        findings.ok("admin cluster", f"Kubernetes {await self._tools.cluster.version()} answers the worker")

    async def _rights(self, findings: Findings, user_cluster: str) -> None:
        wanted = common_rights(self._tools.settings)
        missing = await missing_rights(self._tools, wanted)
        if missing and set(missing) <= set(map(str, drain_rights())):
            findings.warn("permissions, everywhere", evidence_of(missing, len(wanted)), GRANT)
        else:
            findings.judge("permissions, everywhere", not missing, evidence_of(missing, len(wanted)), GRANT)
        if user_cluster:
            here = [each for each in await self._rights_in(user_cluster) if each not in wanted]
            missing = await missing_rights(self._tools, here)
            findings.judge(
                f"permissions, {user_cluster}", not missing, evidence_of(missing, len(here)), GRANT
            )

    async def _rights_in(self, user_cluster: str) -> list[Right]:
        settings, found = self._tools.settings, None
        with suppress(Forbidden):  # the permission check reports this permission as missing
            found = (await find_stateful_set(self._tools, user_cluster)).stateful_set
        is_vendors = is_of_runbook(found or {}, settings.stateful_set)
        if found:
            settings = with_names(settings, found["metadata"]["name"])
        return rights(settings, user_cluster, whole_node=True, is_vendors=is_vendors)

    async def _janitor(self, findings: Findings, _: str) -> None:
        """Check the janitor's permissions: its Schedule runs without an error even if it may not list any record."""
        wanted = janitor_rights(self._tools.settings)
        if not wanted:
            return
        missing = await missing_rights(self._tools, wanted)
        evidence = evidence_of(missing, len(wanted))
        if missing:
            evidence += "; the changes of a terminated replacement would not be restored"
        findings.judge("permissions, janitor", not missing, evidence, GRANT_LIST)

    async def _stop(self, findings: Findings, _: str) -> None:
        reason = await stop_reason(self._tools)
        way_out = (
            f"ask who created it; deleting ConfigMap {self._tools.settings.stop_config_map} lifts the stop"
        )
        findings.judge("stop for the fleet", reason is None, reason or "replacements are allowed", way_out)

    async def _node_lock(self, findings: Findings, _: str) -> None:
        await report_all_node_holders(self._tools, findings)

    async def _settings(self, findings: Findings, _: str) -> None:
        settings = self._tools.settings
        if settings.utility_image == type(settings).model_fields["utility_image"].default:
            findings.warn(
                "utility image",
                settings.utility_image,
                "set REPLACE_ETCD_UTILITY_IMAGE to the tag of your version",
            )
        else:
            findings.ok("utility image", settings.utility_image)
        directory = settings.snapshot_dir
        if directory is None:
            findings.warn("snapshots", "no snapshots are kept", "set REPLACE_ETCD_SNAPSHOT_DIR")
        else:
            usable = os.access(directory, os.W_OK | os.X_OK) and directory.is_dir()
            way_out = "set REPLACE_ETCD_SNAPSHOT_DIR to a directory that the worker can write to"
            findings.judge("snapshots", usable, f"{directory} on {host()}", way_out)

    async def _user_cluster(self, findings: Findings, user_cluster: str) -> None:
        settings, cluster = self._tools.settings, self._tools.cluster
        which = await find_stateful_set(self._tools, user_cluster)
        if (found := which.stateful_set) is None:
            findings.refuse("etcd", which.why_not, which.way_out)
            return
        try:
            evidence = await self._etcd(found)
        except NotFound as error:
            findings.refuse(
                "etcd",
                str(error),
                "set REPLACE_ETCD_CONTAINER; replace-etcd plan has the commands that set the flag",
            )
            return
        findings.ok("etcd", evidence)
        await check_health(self._tools, found, findings)
        name = usual_budget_name(found["metadata"]["name"], settings)
        budget = await cluster.get(PDB, name, user_cluster) or await find_budget(self._tools, found)
        if budget is None:
            way_out = "a temporary PDB protects the survivors during a replacement; or set REPLACE_ETCD_PDB"
            findings.warn("PodDisruptionBudget", f"there is no {user_cluster}/{name}", way_out)
        else:
            findings.ok("PodDisruptionBudget", f"{user_cluster}/{budget['metadata']['name']}")

    async def _etcd(self, stateful_set: Object) -> str:
        template = stateful_set["spec"]["template"]["spec"]
        name = container_name(stateful_set, self._tools.settings.container)
        image = template["containers"][container_index(template, name)].get("image", "no image")
        config_maps = await read_config_maps(
            self._tools.cluster,
            stateful_set["metadata"]["namespace"],
            [template],
            name,
            first_pod=first_pod(stateful_set),
        )
        where = f"StatefulSet {stateful_set['metadata']['name']}, container {name}"
        if (etcd := read_etcd(stateful_set, config_maps)) and not etcd.joining.edits_flag:
            return f"{where}: {image}, which adds a new member by itself"
        flag = find_flag_anywhere(template, name, config_maps, copy_name(self._tools.settings))
        return f"{where}: {image}, {flag.original}"


def _version() -> str:
    try:
        return version("replace-etcd")
    except PackageNotFoundError:
        return "unknown"
