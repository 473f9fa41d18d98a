"""Decides whether a container's script may be rehearsed beside a healthy member.

A script without data often removes its old member. The wrapper stands in for the image's `etcdctl`, but not for any
other client. In a replacement that member has failed; in a drill it serves. So the drill reads the script first, and
rehearses it only if every command is known. A construct that is misread counts as an unknown command.
"""

import posixpath
import re
from collections.abc import Awaitable, Callable

from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.pods import wrapper
from replace_etcd.kubernetes.shapes.pod_template import SHELLS, without_comments

_KNOWN = re.compile(
    r"(/\S*/)?etcd|etcdctl|\[\[?|:|fi|done|for|break|continue|exit|wait|set|unset|export|local|shift|read|cd|umask"
    r"|ulimit|true|false|test|echo|printf|sleep|hostname|getent|nslookup|date|id|seq|expr|basename|dirname"
    r"|cat|grep|sed|cut|tr|head|tail|wc|sort|paste|ls|mkdir|touch|rm|chmod|chown"
)
"""The commands that run no other program, and reach etcd only through the wrapper."""
_NEVER = re.compile(r"\bmember\s+(?:add|remove|update|promote)\b|\bPATH\+?=|/dev/tcp/")
_INLINE = re.compile(r"-[a-z]*c[a-z]*")
_SHEBANG = re.compile(rf"#!.*\b(?:{'|'.join(SHELLS)})\b")
_SUBSTITUTION = re.compile(r"[$<>]\(([^()]*)\)|`([^`]*)`")
_WITHOUT_COMMAND = re.compile(r"\$\(\([^()`]*\)\)|\$\([A-Z_][A-Z0-9_]*\)|[<>]&[\d-]|&>")
"""Arithmetic, a variable that the kubelet expands, and the redirections that have an ampersand."""
_PREFIX = re.compile(
    r"""(?:[\s(]|(?:if|then|elif|else|do|until|while|exec|[!{}])(?!\S)"""
    r"""|\w+\+?=(?:\([^()]*\)|"[^"]*"|'[^']*'|[^\s"'])*)*"""
)


async def why_unguarded(container: Container, read: Callable[[str], Awaitable[str | None]]) -> str:
    """Return why the container could change the members; empty if it cannot. `read` returns a file's text, or None."""
    name = f"container {container.name}"
    path = container.env_values.get("PATH") or ""
    if not (wrapper.guards(container) and path.startswith(wrapper.DIRECTORY)):
        return (
            f"{name} has another image or PATH than etcd, so nothing would keep it from changing the members"
        )
    if not container.command:
        return f"{name} runs its image's entrypoint, which may change the members"
    commands, files = [[*container.command_line]], set[str]()
    for program, *arguments in commands:
        file = text = ""
        if program in (".", "source") or posixpath.basename(program) in SHELLS:
            script = next((word for word in arguments if not word.startswith("-")), "")
            is_first = [program, *arguments] == container.command_line
            if is_first and any(map(_INLINE.fullmatch, arguments)):
                text = script
            else:
                file = script or program
        elif not _KNOWN.fullmatch(program):
            file = program
        if file and file not in files:
            files.add(file)
            found = await read(file) if file.startswith("/") else None
            if found is None or "\0" in found or (file == program and not _SHEBANG.match(found)):
                return f"{name} runs `{file}`, which may change the members"
            text = found
        text = without_comments(text).replace("\\\n", " ")
        if risk := _NEVER.search(text or " ".join([program, *arguments])):
            return f"{name} may change the members: its script has `{risk[0]}`"
        commands += _commands_in(text)
    return ""


def _commands_in(script: str) -> list[list[str]]:
    """Return the words of each simple command, also of those in a substitution."""
    nested, script = list[list[str]](), _WITHOUT_COMMAND.sub("X", script)
    while inner := _SUBSTITUTION.search(script):
        nested += _commands_in(inner[1] or inner[2] or "")
        script = f"{script[: inner.start()]}X{script[inner.end() :]}"
    lines = re.split(r"[\n;&|`]|[$<>]\(", script)
    return nested + [
        words for line in lines if (words := _PREFIX.sub("", line, count=1).rstrip(") ").split())
    ]
