"""Decides whether a container's script may be rehearsed beside a healthy member.

A script without data often removes its old member. The wrapper skips that command if `etcdctl` sends it, but cannot
know every other client. In a replacement that member has failed; in a drill it serves. So the drill reads the script
first, and leaves out a script that it cannot read.
"""

import posixpath
import re
from collections.abc import Awaitable, Callable

from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.pods import wrapper
from replace_etcd.kubernetes.shapes.pod_template import SHELLS, without_comments

_VERB = "(?:add|remove|delete|update|promote)"
_CHANGE = re.compile(rf"member[\W_]*{_VERB}(?![a-z])|{_VERB}_?member|v2/members", re.IGNORECASE)
_BY_ETCDCTL = re.compile(r"\s*(?:(?:if|then|else|do|until|while|exec|!|\w+=\S*)\s+)*etcdctl\s")
_FILE = re.compile(r"""(?:(?<=^\. )|(?<=\s\. )|(?<=source ))[^\s;]+|[^\s"';|&()=]+\.(?:sh|bash|py)\b""", re.M)


async def why_unguarded(container: Container, read: Callable[[str], Awaitable[str | None]]) -> str:
    """Return why the container could change the members; empty if it cannot. `read` returns a file's text, or None."""
    name = f"container {container.name}"
    if not wrapper.guards(container):
        return f"{name} has another image than etcd, so nothing would keep it from changing the members"
    if not container.command:
        return f"{name} runs its image's entrypoint, which may change the members"
    texts = [without_comments(word) for word in container.command_line]
    files = [*_program(container.command_line), *_FILE.findall("\n".join(texts))]
    for file in files:
        text = await read(file.strip("\"'"))
        if text is None or "\0" in text:
            return f"{name} runs {file}, which was not read and may change the members"
        texts.append(without_comments(text))
        files += [each for each in dict.fromkeys(_FILE.findall(texts[-1])) if each not in files]
    for command in re.split(r"[\n;&|`]|\$\(", "\n".join(texts).replace("\\\n", " ")):
        if (change := _CHANGE.search(command)) and not _BY_ETCDCTL.match(command):
            return f"{name} may change the members without etcdctl: its script has `{change[0]}`"
    return ""


def _program(words: list[str]) -> list[str]:
    """Return the file that the command runs; none if the script is an argument of a shell."""
    if posixpath.basename(words[0]) not in SHELLS:
        return words[:1]
    if any(re.fullmatch(r"-\w*c\w*", word) for word in words):
        return []
    return [word for word in words[1:] if not word.startswith("-")][:1]
