"""Preflight: decides who adds the new member if the template is written for an image's start scripts.

The template shows the generation of the chart (`known_shapes`), but not which build of the scripts the image has, or
whether it has any. So the scripts are read in a survivor. With ETCD_INITIAL_CLUSTER_STATE=existing every build adds a
pod without data, and most builds fail at every start if that member is listed already. replace-etcd therefore adds the
member only if the image has no scripts, or scripts that accept a listed member.
"""

import posixpath

from replace_etcd.errors import ReplacementError
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.shapes.flag_in_config_map import copy_name, find_flag_anywhere
from replace_etcd.kubernetes.shapes.known_shapes import (
    ACCEPTS_LISTED_MEMBER,
    MEMBER_ID_FILE,
    RECOVERY_MARKER,
    REMOVAL_MARKER,
    SCRIPTS,
    data_directory,
    expects_entrypoint,
    is_on,
    why_not_adding,
)
from replace_etcd.kubernetes.shapes.pod_template import VARIABLE, NotFound
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.files import NotRead, read_entrypoint, read_files
from replace_etcd.preflight.members.resume import original_flag
from replace_etcd.preflight.state import PreflightState, refuse_unless_removed, report_check_error
from replace_etcd.preflight.stateful_set import controllers as who_replaces
from replace_etcd.preflight.stateful_set.pre_stop import check_pre_stop_hooks

NAME = "scripts of the image"


async def check_image_scripts(state: PreflightState) -> None:
    """Check that exactly one party adds the new member, and that no hook removes it again."""
    try:
        if expects_entrypoint(state.stateful_set, state.etcd_container):
            await _check_entrypoint(state)
        await check_pre_stop_hooks(state)
    except ReplacementError as error:
        report_check_error(state, NAME, error)


async def _check_entrypoint(state: PreflightState) -> None:
    scripts, unread = "", ""
    try:
        scripts = await read_entrypoint(state.tools.cluster, state.objects, state.surviving)
    except NotRead as error:
        unread = f"the start scripts were not read: {error}"
    if not state.joining.workflow_adds_member:
        # Check again now that the ConfigMaps are read: they may set ETCD_INITIAL_CLUSTER_STATE.
        why = why_not_adding(state.stateful_set, state.etcd_container)
        why = why or ("" if scripts or unread else f"the image has no scripts in {SCRIPTS}")
        if why and not _switch_to_adding_by_workflow(state, why):
            return
    if state.joining.workflow_adds_member:
        _choose_who_adds_after_the_edit(state, scripts, unread)
    elif unread:
        state.findings.warn(NAME, f"{unread}; the template shows that the image adds the new member")
    if unread or REMOVAL_MARKER in scripts:
        _plan_to_delete_marker(state)
    if MEMBER_ID_FILE in scripts and (directory := data_directory(state.etcd_container)):
        state.member_id_file = directory + MEMBER_ID_FILE
    if scripts or unread:
        await _check_restores(state)


def _choose_who_adds_after_the_edit(state: PreflightState, scripts: str, unread: str) -> None:
    """Leave the adding to scripts that do it once the state is `existing`. An unfinished run keeps its choice."""
    begun = state.begun
    if unread and not (begun and begun.joining.edits_flag):
        evidence = f"{unread}, so it is not known whether the image accepts a member that replace-etcd adds"
        sentence = "set the variable as an upgrade of the chart does, so that the image adds the member"
        refuse_unless_removed(state, NAME, evidence, _set(state, VARIABLE, "existing", sentence))
        return
    by_scripts = bool(scripts) and ACCEPTS_LISTED_MEMBER not in scripts
    if by_scripts or (unread and begun and begun.joins_by_itself):
        state.flag, state.joins_by_itself = original_flag(state), True
        adds = f"the start script of {state.etcd_container['image']} adds the new member"
        _correct(state, {who_replaces.NAME: f"replace-etcd, which sets {VARIABLE}=existing: then {adds}"})


def _switch_to_adding_by_workflow(state: PreflightState, why: str) -> bool:
    """Let replace-etcd add the member, although the template alone suggested that the image would.

    Returns False if the template has no `--initial-cluster-state` to edit.
    """
    spec = state.stateful_set["spec"]["template"]["spec"]
    try:
        state.flag = find_flag_anywhere(
            spec, state.container, state.config_maps, copy_name(state.tools.settings)
        )
    except NotFound:
        way_out = _set(state, VARIABLE, "new", "set the state, so that replace-etcd adds the member")
        refuse_unless_removed(
            state, NAME, f"nothing would add the new member: {why}, and {VARIABLE} is not set", way_out
        )
        return False
    state.joins_by_itself = False
    place = f"{state.flag.original!r} at {state.flag.path} ({state.container})"
    _correct(
        state, {who_replaces.NAME: f"{who_replaces.ADDS} ({why})", "flag --initial-cluster-state": place}
    )
    return True


def _correct(state: PreflightState, evidence: dict[str, str]) -> None:
    """Replace the evidence of earlier checks, which knew only the template."""
    state.findings.checks[:] = [
        Check.of(each.name, Verdict.OK, evidence[each.name]) if each.name in evidence else each
        for each in state.findings.checks
    ]


def _plan_to_delete_marker(state: PreflightState) -> None:
    """The marker lies next to the data directory. If it stayed, the new member's next start would delete its data."""
    if state.data_path not in ("", "."):
        state.removal_marker = posixpath.join(posixpath.dirname(state.data_path), REMOVAL_MARKER)


async def _check_restores(state: PreflightState) -> None:
    """Refuse the options with which the scripts would restore a snapshot in the new pod, instead of joining."""
    container = state.etcd_container
    if is_on(container, "start-from-snapshot"):
        evidence = (
            "with ETCD_START_FROM_SNAPSHOT, a pod without data restores that snapshot instead of joining"
        )
        state.findings.refuse(NAME, evidence, _set(state, "ETCD_START_FROM_SNAPSHOT", "no", "turn it off"))
    if not is_on(container, "disaster-recovery"):
        return
    try:
        if not await read_files(
            state.tools.cluster, state.objects, container, [RECOVERY_MARKER], state.surviving
        ):
            return
        found = f"{RECOVERY_MARKER} exists"
    except NotRead as error:
        found = f"{RECOVERY_MARKER} may exist ({error})"
    evidence = f"{found}, and with ETCD_DISASTER_RECOVERY a pod then restores a snapshot instead of joining"
    refuse_unless_removed(state, NAME, evidence, _set(state, "ETCD_DISASTER_RECOVERY", "no", "turn it off"))


def _set(state: PreflightState, variable: str, value: str, sentence: str) -> WayOut:
    entry = {"name": variable, "value": value, "valueFrom": None}
    return WayOut(
        sentence=sentence,
        commands=[kubectl_commands.edit_container(state.stateful_set, state.container, env=[entry])],
        afterwards=kubectl_commands.afterwards(state.stateful_set),
    )
