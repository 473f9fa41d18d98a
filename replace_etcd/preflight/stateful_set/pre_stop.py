"""Preflight: finds the preStop hooks that may remove a member, and plans to take them out for the replacement.

A hook is harmless only if all that it runs was read, and only waits or prints. Any other program, a script that calls
another script, and an HTTP request may remove the member.
"""

import posixpath
import re
from collections.abc import Iterator

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.pod_template import flag_text_in, without_comments
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.observation.files import NotRead, read_files
from replace_etcd.preflight.members.resume import original_flag
from replace_etcd.preflight.state import PreflightState

NAME = "preStop hook"
REMOVES = "runs `member remove`"
_REMOVAL = re.compile(r"\bmember\s+remove\b")
_SCRIPT = re.compile(r"(?<![\w./$-])/(?!(?:usr/)?s?bin/)[\w./-]*(?:\.sh\b|(?i:pre-?stop)[\w.-]*)")
_IDLE = re.compile(r"(?:(?:/usr)?/bin/)?(?:sleep|echo|true|exit|set|:)(?:\s[^$`<>]*)?")
_SHELLS = ("sh", "bash", "ash", "dash")


async def check_pre_stop_hooks(state: PreflightState) -> None:
    """Warn of each hook that may remove the member, and suspend it if the replacement restarts the new pod."""
    flag = original_flag(state)
    for pointer, container in _containers_with_hook(state.stateful_set):
        does = await _what_it_does(state, container)
        if not does:
            continue
        evidence = f"the hook of container {container['name']} {does}"
        if flag.original == flag.existing:
            consequence = "the new pod is not restarted"
        elif does == REMOVES and _new_pod_has_hook(state, container):
            way_out = "finish by hand without a restart of that pod, and keep updateStrategy OnDelete"
            evidence += f", and {state.replica} has that hook: its restart would remove the new member"
            state.findings.refuse(NAME, evidence, way_out)
            continue
        else:
            lifecycles = {**flag.lifecycles, pointer: container["lifecycle"]}
            flag = flag.model_copy(update={"lifecycles": lifecycles})
            state.flag = state.flag.model_copy(update={"lifecycles": lifecycles})
            consequence = "the hook is taken out of the template until the new member is a voter"
            if isinstance(state.pod_volume, EmptyDir):
                consequence += ", and the new pod, which cannot be restarted, stays without the hook"
        if not state.is_removed and state.pod_volume is None:
            consequence += (
                f". The eviction of {state.replica} still runs the hook, so the failed member may be removed before"
                " the snapshot"
            )
        state.findings.warn(NAME, f"{evidence}; {consequence}")


def _containers_with_hook(stateful_set: Object) -> Iterator[tuple[str, Object]]:
    """Yield the JSON pointer of each `lifecycle` with a preStop hook, and its container; sidecars are included."""
    for field in ("containers", "initContainers"):
        for index, container in enumerate(stateful_set["spec"]["template"]["spec"].get(field) or []):
            if (container.get("lifecycle") or {}).get("preStop"):
                yield f"/spec/template/spec/{field}/{index}/lifecycle", container


def _new_pod_has_hook(state: PreflightState, container: Object) -> bool:
    """Whether the new member runs already, in a pod that somebody let start with `existing` and with the hook."""
    pod = state.pods[state.replica]
    has_hook = any(each.get("lifecycle") == container["lifecycle"] for each in pod["spec"]["containers"])
    return state.joins_only and has_hook and flag_text_in(pod, state.container) == state.flag.existing


async def _what_it_does(state: PreflightState, container: Object) -> str:
    """Say why the container's hook may remove the member; empty if the hook is harmless."""
    hook = container["lifecycle"]["preStop"]
    if "exec" not in hook:
        return "" if "sleep" in hook else "sends a request, which may remove the member"
    text = _without_shell(hook["exec"].get("command") or [])
    for path in dict.fromkeys(_SCRIPT.findall(text)):
        try:
            script = await read_files(state.tools.cluster, state.objects, container, [path], state.surviving)
        except NotRead as error:
            return f"may remove the member: {path} was not read ({error})"
        text = text.replace(path, f"\n{without_comments(script)}\n") if script else text
    if _REMOVAL.search(text):
        return REMOVES
    commands = filter(None, (each.strip() for each in re.split(r"[\n;&|]", text)))
    unknown = next((command for command in commands if not _IDLE.fullmatch(command)), "")
    return f"may remove the member: it is not known what `{unknown.split()[0]}` does" if unknown else ""


def _without_shell(words: list[str]) -> str:
    """Return what a command runs, without a leading `sh -c`."""
    if words and posixpath.basename(words[0]) in _SHELLS:
        words = [word for word in words[1:] if not word.startswith("-")]
    return " ".join(without_comments(word) for word in words)
