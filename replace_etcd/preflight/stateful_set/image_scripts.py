"""Preflight: checks whether scripts in the etcd image change the member list. They are read in a survivor, never run.

The variable ETCD_ON_K8S indicates an entrypoint that adds the member of a pod without data, unless
ETCD_INITIAL_CLUSTER_STATE is `new`. So if replace-etcd sets `existing` and adds the member, that entrypoint tries to
add it too, and most builds of the entrypoint then fail at every start.
"""

import re

from replace_etcd.cluster import Object
from replace_etcd.errors import OutcomeUnknown, ReplacementError
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.shapes.flag_in_config_map import copy_name, find_flag_anywhere
from replace_etcd.kubernetes.shapes.known_shapes import (
    ACCEPTS_LISTED_MEMBER,
    ENTRYPOINT,
    SCRIPTS,
    expects_entrypoint,
    why_not_adding,
)
from replace_etcd.kubernetes.shapes.pod_template import (
    VARIABLE,
    NotFound,
    container_index,
    option,
    without_comments,
)
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.credentials.certificates import NO_PROGRAM
from replace_etcd.preflight.proof import refuse_unless_removed, report_check_error
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.stateful_set import controllers as who_replaces

NAME = "scripts of the image"
READ_SECONDS = 10
_REMOVES = re.compile(r"\bmember\s+remove\b")
_SCRIPT = re.compile(r"(?<![\w./$-])/(?!(?:usr/)?s?bin/)[\w./-]*(?:\.sh\b|(?i:pre-?stop)[\w.-]*)")


async def check_image_scripts(state: PreflightState) -> None:
    """Check that exactly one of replace-etcd and the image adds the new member, and that no hook removes it again."""
    try:
        if expects_entrypoint(state.stateful_set, state.etcd_container):
            await _check_entrypoint(state)
        await _check_hooks(state)
    except ReplacementError as error:
        report_check_error(state, NAME, error)


async def _check_entrypoint(state: PreflightState) -> None:
    container = state.etcd_container
    scripts = await _read(state, container, list(ENTRYPOINT))
    if not state.joining.workflow_adds_member:
        # Check again now that the ConfigMaps are read: they may set ETCD_INITIAL_CLUSTER_STATE.
        why = why_not_adding(state.stateful_set, container)
        why = why or (f"the image has no scripts in {SCRIPTS}" if scripts == "" else "")
        if why and not _switch_to_adding_by_workflow(state, why):
            return
    if scripts is None:
        state.findings.warn(NAME, f"no survivor runs {container['image']}, so its entrypoint was not read")
    elif scripts and state.joining.workflow_adds_member and ACCEPTS_LISTED_MEMBER not in scripts:
        evidence = (
            f"the entrypoint of {container['image']} adds its member only with {VARIABLE}=existing in the pod"
            " template, and fails if replace-etcd has added it"
        )
        sentence = "set the variable as an upgrade of the chart does, so that the image adds the member"
        refuse_unless_removed(state, NAME, evidence, _set(state, VARIABLE, "existing", sentence))
    if scripts and option(container, "start-from-snapshot") in ("yes", "true", "1"):
        evidence = (
            "with ETCD_START_FROM_SNAPSHOT, a pod without data restores that snapshot instead of joining"
        )
        state.findings.refuse(NAME, evidence, _set(state, "ETCD_START_FROM_SNAPSHOT", "no", "turn it off"))


def _switch_to_adding_by_workflow(state: PreflightState, why: str) -> bool:
    """Let replace-etcd add the member, although the template alone suggested that the image would.

    Corrects the evidence of the earlier checks. Returns False if the template has no `--initial-cluster-state` to edit.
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
    corrected = {
        who_replaces.NAME: f"{who_replaces.ADDS} ({why})",
        "flag --initial-cluster-state": f"{state.flag.original!r} at {state.flag.path} ({state.container})",
    }
    state.findings.checks[:] = [
        Check.of(each.name, Verdict.OK, corrected[each.name]) if each.name in corrected else each
        for each in state.findings.checks
    ]
    return True


def _set(state: PreflightState, variable: str, value: str, sentence: str) -> WayOut:
    entry = {"name": variable, "value": value, "valueFrom": None}
    return WayOut(
        sentence=sentence,
        commands=[kubectl_commands.edit_container(state.stateful_set, state.container, env=[entry])],
        afterwards=kubectl_commands.afterwards(state.stateful_set),
    )


async def _check_hooks(state: PreflightState) -> None:
    """Refuse a preStop script that removes the member: the new pod is restarted once, to restore the flag."""
    name, found = "preStop hook", state.stateful_set
    for container in found["spec"]["template"]["spec"]["containers"]:
        hook = ((container.get("lifecycle") or {}).get("preStop") or {}).get("exec") or {}
        paths = _SCRIPT.findall(" ".join(hook.get("command") or []))
        text = await _read(state, container, paths) if paths else ""
        if text is not None and not _REMOVES.search(without_comments(text)):
            continue
        does = "was not read, and may remove the member" if text is None else "runs `member remove`"
        evidence = f"{', '.join(paths)} in container {container['name']} {does}"
        if not state.joining.edits_flag:
            state.findings.warn(
                name, f"{evidence}; the image adds the member again, and the new pod is not restarted"
            )
            continue
        way_out = WayOut(
            sentence="remove the hook until the end of the replacement",
            commands=[kubectl_commands.edit_container(found, container["name"], lifecycle={"preStop": None})],
            afterwards=kubectl_commands.afterwards(found),
        )
        state.findings.refuse(
            name, f"{evidence}; the new member would be lost when its pod restarts", way_out
        )


async def _read(state: PreflightState, container: Object, paths: list[str]) -> str | None:
    """Return the text of those files that exist in a survivor's container; None if no survivor runs the same image."""
    for survivor in state.survivors:
        spec = state.pods[survivor.pod]["spec"]
        if container["name"] not in [each["name"] for each in spec["containers"]]:
            continue
        if spec["containers"][container_index(spec, container["name"])]["image"] != container["image"]:
            continue
        try:
            answer = await state.tools.cluster.execute(
                state.namespace, survivor.pod, container["name"], ["cat", *paths], seconds=READ_SECONDS
            )
        except OutcomeUnknown as error:
            if NO_PROGRAM not in str(error):
                raise
            return ""  # an image without `cat` has no shell for a script either
        return answer.stdout
    return None
