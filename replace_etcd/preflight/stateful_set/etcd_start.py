"""Preflight: finds settings in the pod template that keep a new member from starting, or that change the membership.

These problems are invisible while the members run, because etcd reads most options only when it starts with an empty
data directory. Without this check they would appear only after the old member is removed.
"""

import re
from collections.abc import Iterator
from itertools import chain

from replace_etcd.cluster import Object, Patch
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.shapes.config_maps import ORIGIN, Origin
from replace_etcd.kubernetes.shapes.known_shapes import has_start_scripts
from replace_etcd.kubernetes.shapes.pod_template import arguments, container_index, without_comments
from replace_etcd.kubernetes.shapes.variables import Variable, in_template, variables_of
from replace_etcd.models.variants import Joining
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState, run_check

_OPTION = re.compile(r"(?<!\S)[\"']?--?([a-z][a-z0-9-]+)")
_FORCE = re.compile(r"\s*(?<!\S)([\"']?)--?force-new-cluster(?![\w-])(?:=(\S+))?\1")
_FORCED = "ETCD_FORCE_NEW_CLUSTER"
_KINDS = {"initContainers": "init container", "containers": "container"}
_TRUE = ("1", "t", "true")
MEMBERSHIP = re.compile(r"\bmember\s+(?:add|remove|update|promote)\b|\bsnapshot\s+restore\b")


async def check_etcd_start(state: PreflightState) -> None:
    """Check etcd's options, and the scripts and hooks that run when a pod starts or stops."""
    await run_check(state, _options, _force_new_cluster, _other_membership_changes)


async def check_start_of_learners(state: PreflightState) -> None:
    """Like `check_etcd_start`, but allow preStop hooks: a recovery stops only pods that have no member."""
    await run_check(state, _options, _force_new_cluster)
    await _other_membership_changes(state, allowed="the preStop hook")


def _container(state: PreflightState) -> tuple[Object, str]:
    spec = state.stateful_set["spec"]["template"]["spec"]
    index = container_index(spec, state.container)
    return spec["containers"][index], f"/spec/template/spec/containers/{index}"


async def _options(state: PreflightState) -> None:
    """Refuse an option that is set both as a flag and as an environment variable: etcd exits at once in that case."""
    name, (container, _) = "etcd options", _container(state)
    if any(getattr(entry.get(ORIGIN), "is_file", False) for entry in state.etcd_container["env"]):
        state.findings.ok(name, "etcd takes its options from its config file alone")
        return
    variables = variables_of(container, state.config_maps)
    twice = _set_twice(container, list(variables.found)) - _accepted(state)
    if twice:
        places = [
            f"{_flag(each)} in its command line and {each} {_where(variables.found[each])}" for each in twice
        ]
        evidence = f"container {state.container} has {'; '.join(places)}; etcd does not start with both"
        state.findings.refuse(
            name, evidence, _set_once(state, {each: variables.found[each] for each in twice})
        )
    elif variables.unread:
        sources = ", ".join(variables.unread)
        evidence = (
            f"the variables of {sources} were not read; etcd does not start if one of them is also a flag"
        )
        state.findings.warn(name, evidence, _list_variables(state, variables.unread))
    else:
        state.findings.ok(name, "each option is set only once, as a flag or as a variable")


def _set_twice(container: Object, variables: list[str]) -> set[str]:
    text = " ".join(without_comments(word) for word in arguments(container))
    flags = {_variable(flag) for flag in _OPTION.findall(text)}
    return flags.intersection(variables)


def _accepted(state: PreflightState) -> set[str]:
    """Return the options that a running pod also sets twice, which shows that its script unsets the variable."""
    accepted: set[str] = set()
    for pod in state.pods.values():
        if container_runs(pod, state.container):
            container = pod["spec"]["containers"][container_index(pod["spec"], state.container)]
            accepted |= _set_twice(container, list(in_template(container)))
    return accepted


def _variable(flag: str) -> str:
    return "ETCD_" + flag.upper().replace("-", "_")


def _flag(variable: str) -> str:
    return "--" + variable.removeprefix("ETCD_").lower().replace("_", "-")


def _where(variable: Variable) -> str:
    return f"in ConfigMap {variable.config_map}" if variable.config_map else "in its env"


def _list_variables(state: PreflightState, sources: list[str]) -> WayOut:
    return WayOut(
        sentence="check that no ETCD_INITIAL_CLUSTER_STATE is among them",
        commands=[
            kubectl_commands.kubectl(state.namespace, "describe", *each.lower().split()) for each in sources
        ],
    )


def _set_once(state: PreflightState, variables: dict[str, Variable]) -> WayOut:
    """Return the remedy that removes the duplicate variables, or the flags if a running member needs the variables.

    Entries of `env` are removed from last to first, because each removal shifts the later indexes.
    """
    found, (_, base) = state.stateful_set, _container(state)
    if needed := [name for name, each in variables.items() if each.config_map and _is_relied_on(state, name)]:
        return _remove_flags(state, needed)
    own = [(each.position, name) for name, each in variables.items() if each.position is not None]
    operations = [
        kubectl_commands.removal(f"{base}/env/{position}", "/name", name)
        for position, name in sorted(own, reverse=True)
    ]
    commands = [kubectl_commands.edit_template(found, list(chain(*operations)))] if operations else []
    for each in variables.values():
        if each.config_map:
            commands += kubectl_commands.edit_config_map(found, each.config_map, {"data": {each.key: None}})
    return WayOut(
        sentence="remove the variable; the pod that fails may start again once it is deleted",
        commands=list(dict.fromkeys(commands)),
        afterwards=kubectl_commands.afterwards(found),
    )


def _is_relied_on(state: PreflightState, variable: str) -> bool:
    """Whether a running pod gets the option only from a ConfigMap, which it reads again if its container restarts."""
    running = [pod["spec"] for pod in state.pods.values() if container_runs(pod, state.container)]
    containers = [spec["containers"][container_index(spec, state.container)] for spec in running]
    return any(
        variable in variables_of(each, state.config_maps).found and not _set_twice(each, [variable])
        for each in containers
    )


def _remove_flags(state: PreflightState, variables: list[str]) -> WayOut:
    return WayOut(
        sentence=f"remove {', '.join(map(_flag, variables))} from the command line: running members need the ConfigMap",
        commands=kubectl_commands.edit_by_hand(state.stateful_set),
        afterwards=kubectl_commands.afterwards(state.stateful_set),
    )


async def _force_new_cluster(state: PreflightState) -> None:
    """Refuse `--force-new-cluster`: a member that restarts with it drops all others from its member list."""
    name, (container, base) = "--force-new-cluster", _container(state)
    danger = "a member that restarts with it becomes a cluster of its own"
    if origin := _forced_by_config_map(state.etcd_container):
        state.findings.refuse(name, f"{origin} has it; {danger}", _unforce_config_map(state, origin))
        return
    found = list(_forced(container))
    pods = [pod for pod, each in state.pods.items() if _pod_is_forced(state, each)]
    if found:
        evidence = f"container {state.container} has it in {', '.join(place for place, _ in found)}; {danger}"
        operations = list(chain(*(_without(f"{base}/{place}", text) for place, text in reversed(found))))
        way_out: WayOut | str = WayOut(
            sentence="remove it",
            commands=[kubectl_commands.edit_template(state.stateful_set, operations)],
            afterwards=kubectl_commands.afterwards(state.stateful_set),
        )
        state.findings.refuse(name, evidence, way_out)
    elif pods:
        way_out = "once every member is healthy, delete these pods one at a time; each comes back without it"
        if kubectl_commands.is_without_claims(state.stateful_set):
            way_out = f"only a new pod is without it, but {kubectl_commands.LOSES_DATA}"
        state.findings.warn(name, f"{', '.join(pods)} started with it; {danger}", way_out)
    else:
        state.findings.ok(name, "not set")


def _unforce_config_map(state: PreflightState, origin: Origin) -> WayOut:
    """Return the remedy that sets the option to false. Deleting the key would break a `configMapKeyRef` to it."""
    change = None if origin.is_file else {"data": {origin.key: "false"}}
    return WayOut(
        sentence="set it to false",
        commands=kubectl_commands.edit_config_map(state.stateful_set, origin.config_map, change),
        afterwards=kubectl_commands.afterwards(state.stateful_set),
    )


def _forced_by_config_map(container: Object) -> Origin | None:
    forced: Object = next((entry for entry in container["env"] if entry["name"] == _FORCED), {})
    return forced.get(ORIGIN) if str(forced.get("value")).lower() in _TRUE else None


def _pod_is_forced(state: PreflightState, pod: Object) -> bool:
    return any(_forced(pod["spec"]["containers"][container_index(pod["spec"], state.container)]))


def _forced(container: Object) -> Iterator[tuple[str, str]]:
    """Yield each place in the container that sets `--force-new-cluster`, with its text (empty for a variable)."""
    for field in ("command", "args"):
        for position, text in enumerate(container.get(field) or []):
            match = _FORCE.search(without_comments(text))
            if match and (match[2] or "true").lower() in _TRUE:
                yield f"{field}/{position}", text
    for position, entry in enumerate(container.get("env") or []):
        if entry["name"] == _FORCED and str(entry.get("value")).lower() in _TRUE:
            yield f"env/{position}", ""


def _without(path: str, text: str) -> Patch:
    """Return the patch that removes `--force-new-cluster` from an argument, or the whole argument or variable."""
    if not text:
        return kubectl_commands.removal(path, "/name", _FORCED)
    rest = _FORCE.sub("", text)
    return (
        [tested(path, text), replaced(path, rest)]
        if rest.strip()
        else kubectl_commands.removal(path, "", text)
    )


async def _other_membership_changes(state: PreflightState, allowed: str | None = None) -> None:
    """Refuse a script in the pod that changes members or restores a snapshot: it would race with the replacement."""
    spec, name = state.stateful_set["spec"]["template"]["spec"], "membership"
    found = [
        each
        for each in membership_scripts(spec, state.joining)
        if not (allowed and each[0].startswith(allowed))
    ]
    if found:
        said = "; ".join(f"{what} runs `{change}`" for what, _, change in found)
        evidence = f"{said}; nobody else may change the members during the replacement"
        removable = [{"op": "remove", "path": pointer} for _, pointer, _ in reversed(found) if pointer]
        stateful_set = state.stateful_set
        way_out = WayOut(
            sentence="remove the script until the end of the replacement",
            commands=[kubectl_commands.edit_template(stateful_set, removable)]
            if removable
            else kubectl_commands.edit_by_hand(stateful_set),
            afterwards=kubectl_commands.afterwards(stateful_set),
        )
        state.findings.refuse(name, evidence, way_out)
        return
    others = [container["name"] for container in spec.get("initContainers") or []]
    evidence = state.joining.membership_evidence
    state.findings.ok(name, f"{evidence}; init containers: {', '.join(others)}" if others else evidence)


def membership_scripts(spec: Object, joining: Joining) -> Iterator[tuple[str, str, str]]:
    """Yield each script that changes members: a description, the JSON pointer to remove it, and its etcdctl command.

    Init containers are skipped if the image adds the new member, because that may be their job.
    """
    base = "/spec/template/spec"
    for field in joining.containers_without_member_changes:
        for index, container in enumerate(spec.get(field) or []):
            what, pointer = f"{_KINDS[field]} {container['name']}", f"{base}/{field}/{index}"
            if change := _change(arguments(container)):
                yield what, pointer if field == "initContainers" else "", change
                continue
            for hook, action in (container.get("lifecycle") or {}).items():
                if hook == "preStop" and has_start_scripts(container):
                    continue  # the replacement takes that hook out by itself
                if change := _change((action.get("exec") or {}).get("command") or []):
                    yield f"the {hook} hook of {what}", f"{pointer}/lifecycle/{hook}", change


def _change(words: list[str]) -> str:
    match = MEMBERSHIP.search(" ".join(without_comments(word) for word in words))
    return match[0] if match else ""
