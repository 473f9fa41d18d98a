"""Preflight: checks the scripts that may change the membership: an image's start scripts, and preStop hooks.

The template shows the generation of the chart (`known_shapes`), but not which build of the scripts the image has, or
whether it has any. So the scripts are read in a survivor. With ETCD_INITIAL_CLUSTER_STATE=existing every build adds a
pod without data, and most builds fail at every start if that member is listed already. replace-etcd therefore adds the
member only if the image has no scripts, or scripts that accept a listed member.
"""

import posixpath
import re

from replace_etcd.cluster import Object
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.shapes import known_shapes
from replace_etcd.kubernetes.shapes.flag_in_config_map import copy_name, find_flag_anywhere
from replace_etcd.kubernetes.shapes.pod_template import VARIABLE, NotFound, flag_text_in
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.files import NotRead, Scripts, Text, containers_with_hook
from replace_etcd.observation.value import known
from replace_etcd.preflight.members.resume import original_flag
from replace_etcd.preflight.state import PreflightState, refuse_unless_removed, reporting_errors
from replace_etcd.preflight.stateful_set import controllers as who_replaces

NAME = "scripts of the image"
HOOK = "preStop hook"
REMOVES = "runs `member remove`"
_REMOVAL = re.compile(r"\bmember\s+remove\b")
_IDLE = re.compile(r"(?:(?:/usr)?/bin/)?(?:sleep|echo|true|exit|set|:)(?:\s[^$`<>]*)?")


def check_image_scripts(state: PreflightState, seen: Scripts) -> None:
    """Check that exactly one party adds the new member, and that no hook removes it again."""
    with reporting_errors(state, NAME):
        if seen.entrypoint is not None:
            _check_entrypoint(state, seen.entrypoint, seen.recovery_marker)
        _check_pre_stop_hooks(state, seen)


def _check_entrypoint(state: PreflightState, entrypoint: Text, recovery_marker: Text) -> None:
    scripts, unread = "", ""
    try:
        scripts = known(entrypoint)
    except NotRead as error:
        unread = f"the start scripts were not read: {error}"
    if state.in_place:
        state.has_start_scripts = bool(scripts or unread)
        _correct(state, {who_replaces.NAME: f"{who_replaces.ADDS}, in a Pod that skips the image's scripts"})
    elif not state.joining.workflow_adds_member:
        # Check again now that the ConfigMaps are read: they may set ETCD_INITIAL_CLUSTER_STATE.
        why = known_shapes.why_not_adding(state.stateful_set, state.etcd_container)
        why = why or ("" if scripts or unread else f"the image has no scripts in {known_shapes.SCRIPTS}")
        if why and not _switch_to_adding_by_workflow(state, why):
            return
    if state.joining.workflow_adds_member and not state.in_place:
        _choose_who_adds_after_the_edit(state, scripts, unread)
    elif unread and not state.in_place:
        state.findings.warn(NAME, f"{unread}; the template shows that the image adds the new member")
    if unread or known_shapes.REMOVAL_MARKER in scripts:
        _plan_to_delete_marker(state)
    if known_shapes.MEMBER_ID_FILE in scripts and (
        directory := known_shapes.data_directory(state.etcd_container)
    ):
        state.member_id_file = directory + known_shapes.MEMBER_ID_FILE
    if scripts or unread:
        _check_restores(state, recovery_marker)


def _choose_who_adds_after_the_edit(state: PreflightState, scripts: str, unread: str) -> None:
    """Leave the adding to scripts that do it once the state is `existing`. An unfinished run keeps its choice."""
    begun = state.begun
    if unread and not (begun and begun.joining.edits_flag):
        evidence = f"{unread}, so it is not known whether the image accepts a member that replace-etcd adds"
        sentence = "set the variable as an upgrade of the chart does, so that the image adds the member"
        refuse_unless_removed(state, NAME, evidence, _set(state, VARIABLE, "existing", sentence))
        return
    by_scripts = bool(scripts) and known_shapes.ACCEPTS_LISTED_MEMBER not in scripts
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
        evidence = f"nothing would add the new member: {why}, and {VARIABLE} is not set"
        refuse_unless_removed(state, NAME, evidence, way_out)
        return False
    state.joins_by_itself = False
    place = f"{state.flag.original!r} at {state.flag.path} ({state.container})"
    corrected = {who_replaces.NAME: f"{who_replaces.ADDS} ({why})", "flag --initial-cluster-state": place}
    _correct(state, corrected)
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
        state.removal_marker = posixpath.join(posixpath.dirname(state.data_path), known_shapes.REMOVAL_MARKER)


def _check_restores(state: PreflightState, recovery_marker: Text) -> None:
    """Refuse the options with which the scripts would restore a snapshot in the new pod, instead of joining."""
    if known_shapes.is_on(state.etcd_container, "start-from-snapshot"):
        evidence = (
            "with ETCD_START_FROM_SNAPSHOT, a pod without data restores that snapshot instead of joining"
        )
        state.findings.refuse(NAME, evidence, _set(state, "ETCD_START_FROM_SNAPSHOT", "no", "turn it off"))
    try:
        if not known(recovery_marker):
            return
        found = f"{known_shapes.RECOVERY_MARKER} exists"
    except NotRead as error:
        found = f"{known_shapes.RECOVERY_MARKER} may exist ({error})"
    evidence = f"{found}, and with ETCD_DISASTER_RECOVERY a pod then restores a snapshot instead of joining"
    refuse_unless_removed(state, NAME, evidence, _set(state, "ETCD_DISASTER_RECOVERY", "no", "turn it off"))


def _set(state: PreflightState, variable: str, value: str, sentence: str) -> WayOut:
    entry = {"name": variable, "value": value, "valueFrom": None}
    command = kubectl_commands.edit_container(state.stateful_set, state.container, env=[entry])
    return state.way_to_edit(sentence, command)


def _check_pre_stop_hooks(state: PreflightState, seen: Scripts) -> None:
    """Warn of each hook that may remove the member, and suspend it if the replacement restarts the new pod.

    A hook is harmless only if all that it runs was read, and only waits or prints.
    """
    flag = original_flag(state)
    for pointer, container in containers_with_hook(state.stateful_set):
        does = _what_it_does(container["lifecycle"]["preStop"], seen.hooks[pointer])
        if not does:
            continue
        evidence = f"the hook of container {container['name']} {does}"
        if flag.original == flag.existing or state.in_place:
            consequence = "the new pod is not restarted"
        elif does == REMOVES and _new_pod_has_hook(state, container):
            way_out = "finish by hand without a restart of that pod, and keep updateStrategy OnDelete"
            evidence += f", and {state.replica} has that hook: its restart would remove the new member"
            state.findings.refuse(HOOK, evidence, way_out)
            continue
        else:
            lifecycles = {**flag.lifecycles, pointer: container["lifecycle"]}
            flag = flag.model_copy(update={"lifecycles": lifecycles})
            state.flag = state.flag.model_copy(update={"lifecycles": lifecycles})
            consequence = "the hook is taken out of the template until the new member is a voter"
            if isinstance(state.pod_volume, EmptyDir):
                consequence += ", and the new pod, which cannot be restarted, stays without the hook"
        if not state.is_removed and (state.pod_volume is None or state.in_place):
            consequence += (
                f". Stopping {state.replica} still runs the hook, so the failed member may be removed before"
                " the snapshot"
            )
        state.findings.warn(HOOK, f"{evidence}; {consequence}")


def _new_pod_has_hook(state: PreflightState, container: Object) -> bool:
    """Whether the new member runs already, in a pod that somebody let start with `existing` and with the hook."""
    pod = state.pods[state.replica]
    has_hook = any(each.get("lifecycle") == container["lifecycle"] for each in pod["spec"]["containers"])
    return state.joins_only and has_hook and flag_text_in(pod, state.container) == state.flag.existing


def _what_it_does(hook: Object, runs: Text) -> str:
    """Say why the hook may remove the member; empty if the hook is harmless."""
    if "exec" not in hook:
        return "" if "sleep" in hook else "sends a request, which may remove the member"
    try:
        text = known(runs)
    except NotRead as error:
        return f"may remove the member: {error}"
    if _REMOVAL.search(text):
        return REMOVES
    commands = filter(None, (each.strip() for each in re.split(r"[\n;&|]", text)))
    unknown = next((command for command in commands if not _IDLE.fullmatch(command)), "")
    return f"may remove the member: it is not known what `{unknown.split()[0]}` does" if unknown else ""
