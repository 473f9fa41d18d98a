"""Cleans the output of containers that the kubelet copies into a Pod's status and into Events. No I/O.

The client calls this before it returns an object, so no other code sees a shell's trace, or can store one.
"""

import re

from replace_etcd.kubernetes.objects import Object
from replace_etcd.runtime.passwords import without_passwords
from replace_etcd.runtime.shell_traces import switches_tracing_on, without_traces

CUT_BYTES, CUT_LINES = 2000, 80
"""A termination message of this size may be the end of a log, of which the kubelet takes 2 KiB or 80 lines."""
_BEFORE_OUTPUT = re.compile(
    r"(?:\(combined from similar events\): )?"
    r"(?:\w+ probe (?:failed|warning|errored[\w ]*): "
    r"|Exec lifecycle hook .*? failed - error: (?:.*? exited with \d+: )?)",
    re.DOTALL,
)
_QUOTED_OUTPUT = re.compile(r', message: "(.*?)"?$', re.DOTALL)
"""Older kubelets repeat a hook's output as a string of Go."""
_STATUSES = ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")
_SCRIPTS = ("command", "args", "env")
_HANDLERS = ("lifecycle", "startupProbe", "livenessProbe", "readinessProbe")


def traces_its_script(pod: Object, container: str) -> bool:
    """Whether the manifest switches on a trace of what this container runs."""
    return any(_switches_on(each, _SCRIPTS) for each in _containers(pod) if each.get("name") == container)


def traces_a_handler(pod: Object) -> bool:
    """Whether the manifest switches on a trace of a probe or a hook."""
    return any(_switches_on(each, (*_HANDLERS, "env")) for each in _containers(pod))


def clean_status(pod: Object) -> None:
    """Clean the messages of the Pod's containers, in place."""
    for status in (each for name in _STATUSES for each in (pod.get("status") or {}).get(name) or ()):
        for states in (status.get("state") or {}, status.get("lastState") or {}):
            if (ended := states.get("terminated")) and (message := ended.get("message")):
                is_traced = traces_its_script(pod, status["name"])
                ended["message"] = _clean_termination(message, is_traced=is_traced)
            if (waiting := states.get("waiting")) and (message := waiting.get("message")):
                waiting["message"] = clean_report(message, is_traced=traces_a_handler(pod))


def clean_report(message: str, *, is_traced: bool) -> str:
    """Return a message of Kubernetes without passwords, and without the trace of a probe or a hook that it quotes."""
    head = _BEFORE_OUTPUT.match(message)
    if head is None:
        return without_passwords(message)
    output = _QUOTED_OUTPUT.sub(lambda found: "\n" + found[1].replace("\\n", "\n"), message[head.end() :])
    return without_passwords(head[0]) + without_passwords(without_traces(output, is_traced=is_traced))


def _clean_termination(message: str, *, is_traced: bool) -> str:
    if len(message.encode()) >= CUT_BYTES:
        message, is_traced = message.partition("\n")[2], True
    is_traced = is_traced or message.count("\n") >= CUT_LINES
    return without_passwords(without_traces(message, is_traced=is_traced))


def _containers(pod: Object) -> list[Object]:
    spec = pod.get("spec") or {}
    return [*(spec.get("initContainers") or ()), *(spec.get("containers") or ())]


def _switches_on(container: Object, fields: tuple[str, ...]) -> bool:
    return any(switches_tracing_on(_as_line(container.get(field))) for field in fields)


def _as_line(value: object) -> str:
    parts = list(value.values()) if isinstance(value, dict) else value
    return " ".join(map(_as_line, parts)) if isinstance(parts, list) else str(parts)
