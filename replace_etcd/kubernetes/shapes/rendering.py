"""Reads what a pod's script writes into etcd's config file, without running the script; no I/O.

The file exists only inside a running pod, but its options are needed above all when no pod runs. So they are taken from
what the script starts with: a template, a here-document, or `echo`. What only the running script knows stays a `$`.
"""

import re
import shlex
import textwrap
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Self

from replace_etcd.kubernetes.objects import Container, EnvVar
from replace_etcd.kubernetes.shapes.pod_template import expand, without_comments

_HERE_DOCUMENT = re.compile(
    r"<<-?[ \t]*[\"'\\]?(?P<end>\w+)[\"']?(?P<rest>[^\n]*)\n(?P<body>.*?)^[ \t]*(?P=end)[ \t]*$",
    re.MULTILINE | re.DOTALL,
)
_HOSTNAME = re.compile(r"\$\(hostname(?: -s)?\)|`hostname(?: -s)?`")
_OF_KUBELET = re.compile(r"\$\((\w+)\)")
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL)
_SUBSTITUTION = re.compile(
    r"(?:^|[;\n])\s*s(?P<mark>[^\w\s\\])(?P<old>(?:\\.|.)+?)(?P=mark)(?P<new>(?:\\.|.)*?)(?P=mark)(?P<all>g?)"
)
_IN_BASIC_PATTERN = re.compile(r"\\(?P<escaped>.)|(?P<special>^\^|\$$|\[[^]]+\]|[.*])|(?P<plain>.)")


@dataclass(frozen=True)
class Script:
    """What one container runs, for one pod."""

    container: Container
    """With the script's own variables in `env`."""
    words: list[str]
    here_documents: list[str]
    pod: str
    namespace: str

    @classmethod
    def of(cls, container: Container, pod: str, namespace: str) -> Self:
        """Read the container's command line. A variable that the script sets twice has no known value."""
        text = "\n".join(container.command_line).replace("$$", "$")
        text = _OF_KUBELET.sub(r"${\1}", _HOSTNAME.sub("${HOSTNAME}", text))
        here_documents = [textwrap.dedent(each["body"]) for each in _HERE_DOCUMENT.finditer(text)]
        words = _words(without_comments(_HERE_DOCUMENT.sub(r"\g<rest>", text)).replace("\\\n", " "))
        assigned = [found.groups() for word in words if (found := _ASSIGNMENT.fullmatch(word))]
        times = Counter(name for name, _ in assigned)
        variables = [*container.env, *(EnvVar({"name": name, "value": value}) for name, value in assigned)]
        known = [variable for variable in variables if times[variable.name] < 2]
        return cls(container.with_env(known), words, here_documents, pod, namespace)

    @property
    def paths(self) -> list[str]:
        """The absolute paths that the script names."""
        return [path for word in self.words if (path := self._expanded(word)).startswith("/")]

    @property
    def own_texts(self) -> list[str]:
        """The texts in the script itself that may become lines of the file."""
        lines = [word.replace(r"\n", "\n") for word in self.words if ": " in self._expanded(word)]
        return [*self.here_documents, *lines]

    def rendered(self, text: str) -> str:
        """Return the text after the script's `sed`, with variables replaced as by the shell or `envsubst`."""
        text = self._expanded(text) if _is_reference(text) else text
        for old, new, count in self._substitutions():
            text = "\n".join(old.sub(new, line, count=count) for line in text.split("\n"))
        return self._expanded(text)

    def _substitutions(self) -> Iterator[tuple[re.Pattern[str], str, int]]:
        if not any(word.rpartition("/")[2] == "sed" for word in self.words):
            return
        for found in (each for word in self.words for each in _SUBSTITUTION.finditer(word)):
            new = re.sub(r"\\(.)", r"\1", found["new"]).replace("\\", r"\\")
            try:
                old = re.compile(_IN_BASIC_PATTERN.sub(_as_in_python, found["old"]))
            except re.error:  # its placeholder stays, and the caller then distrusts the text
                continue
            yield old, new, 0 if found["all"] else 1

    def _expanded(self, text: str) -> str:
        return expand(text, self.container, self.pod, self.namespace)


def _is_reference(text: str) -> bool:
    """Whether the whole template is in a variable, as in `echo "$CONFIG"`."""
    return bool(re.fullmatch(r"\$\{?\w+\}?", text))


def _words(script: str) -> list[str]:
    """Split as a shell does; without regard to quotes if they are not balanced."""
    lexer = shlex.shlex(script, posix=True, punctuation_chars=";&|<>")
    lexer.whitespace_split = True
    lexer.commenters = ""
    try:
        return list(lexer)
    except ValueError:
        return script.split()


def _as_in_python(part: re.Match[str]) -> str:
    return part["special"] or re.escape(part["escaped"] or part["plain"])
