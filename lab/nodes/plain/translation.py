"""Rewrites a container's commands and variables, so that they mean on the machine what they mean in a container."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

OWN_HOSTS = ("0.0.0.0", "127.0.0.1", "localhost")  # noqa: S104 - replaced, so that nothing listens there
_HOST_OF_URL = re.compile(r"(?<=://)[\w.-]+")
_PATH = re.compile(r"(?<![\w./-])/[\w./-]+")


@dataclass(frozen=True)
class Translation:
    """What one container's paths and hosts are on the machine."""

    paths: Mapping[str, str]
    """The directory of the lab for each mount path."""
    hosts: Mapping[str, str]
    """The address of the loopback for each host of a URL."""

    def of(self, text: str) -> str:
        """Translate a word of a command, a whole script, or the value of a variable."""
        text = _HOST_OF_URL.sub(lambda host: self.hosts.get(host[0], host[0]), text)
        return _PATH.sub(lambda path: self._on_machine(path[0]), text)

    def _on_machine(self, path: str) -> str:
        """Of mounts that lie within each other, the innermost has the path."""
        around = [mounted for mounted in self.paths if f"{path}/".startswith(f"{mounted}/")]
        if not around:
            return path
        innermost = max(around, key=len)
        return self.paths[innermost] + path.removeprefix(innermost)
