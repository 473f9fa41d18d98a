"""The options with which an etcd was started, and how they are known. No I/O.

The rules are etcd's own: `server/etcdmain/config.go`, `pkg/flags` and Go's package `flag`. Only the options in `KEPT`
are taken, because a process's arguments and environment also have passwords.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from typing import Any, Final, Self

import yaml

CONFIG_FILE = "config-file"
DEFAULT_PEER_URL = "http://localhost:2380"
_TLS_FILES = ("cert-file", "key-file", "client-cert-file", "client-key-file", "trusted-ca-file")
SWITCHES = frozenset(
    {
        *("auto-tls", "client-cert-auth", "peer-auto-tls", "peer-client-cert-auth", "force-new-cluster"),
        *("peer-skip-client-san-verification", "experimental-peer-skip-client-san-verification", "enable-v2"),
    }
)
"""The boolean options. As flags they take no value from the next argument."""
KEPT = SWITCHES | {
    *("name", "data-dir", "wal-dir", CONFIG_FILE, "log-outputs"),
    *("listen-client-urls", "advertise-client-urls", "listen-peer-urls", "initial-advertise-peer-urls"),
    *("initial-cluster", "initial-cluster-state", "initial-cluster-token"),
    *("discovery", "discovery-srv", "discovery-endpoints"),
    *("quota-backend-bytes", "auto-compaction-mode", "auto-compaction-retention", "snapshot-count"),
    *("heartbeat-interval", "election-timeout", "max-request-bytes", "max-txn-ops"),
    *("peer-cert-allowed-cn", "peer-cert-allowed-hostname", "peer-crl-file"),
    *_TLS_FILES,
    *(f"peer-{name}" for name in _TLS_FILES),
}
_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
_CREDENTIALS = re.compile(r"(?<=://)[^/\s]*@")


class Source(StrEnum):
    """Where options are known from, in the words of a message."""

    PROCESS = "the running process"
    LOG = "etcd's log"
    MANIFEST = "the manifest"
    NONE = "no source"


class Unknown(Enum):
    """The type of `UNKNOWN`."""

    UNKNOWN = "unknown"


UNKNOWN: Final = Unknown.UNKNOWN
"""The source does not say whether the option is set. No diagnosis and no step may rest on such an option."""


@dataclass(frozen=True)
class EtcdOptions:
    """What one etcd was started with. By default nothing is known."""

    source: Source = Source.NONE
    values: Mapping[str, str] = field(default_factory=dict)
    """The known options, keyed by the flag's name without `--`; "" if it is not set. A missing key means unknown."""
    working_directory: str = ""
    """Empty if it is not known."""

    @classmethod
    def of_process(
        cls,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        working_directory: str = "",
        config_text: str | None = None,
        source: Source = Source.PROCESS,
    ) -> Self:
        """Return the options that etcd derives from its arguments, without the program's name, and its environment.

        With a config file etcd ignores every other flag and variable. Without `config_text`, only the file's path is
        known then.
        """
        given = {name: value for name in KEPT if (value := environment.get(variable_of(name)))}
        given |= flags_in(arguments)
        if path := given.get(CONFIG_FILE):
            in_file = None if config_text is None else options_in_file(config_text)
            if in_file is None:
                return cls(source, {CONFIG_FILE: path}, working_directory)
            given = in_file | {CONFIG_FILE: path}
        values = {name: without_credentials(given.get(name, "")) for name in KEPT}
        return cls(source, values, working_directory)

    def get(self, name: str) -> str | Unknown:
        """Return an option as it was given; "" if it is known not to be set."""
        if name not in KEPT:
            raise KeyError(f"--{name} is not among the options that are read")
        return self.values.get(name, UNKNOWN)

    def stated(self, name: str) -> str:
        """Return an option for a caller that acts only on a value; "" if it is not set or unknown."""
        value = self.get(name)
        return "" if value is UNKNOWN else value

    def is_unset(self, name: str) -> bool:
        """Whether etcd is known to use its default."""
        return self.get(name) == ""

    def is_on(self, name: str) -> bool:
        """Whether a boolean option is known to be true."""
        return self.stated(name).lower() in ("1", "t", "true")

    def listed(self, name: str) -> list[str]:
        """Return the entries of a list, such as URLs; none if the option is not set or unknown."""
        return [entry.strip() for entry in self.stated(name).split(",") if entry.strip()]

    @property
    def name(self) -> str | Unknown:
        """The member's name."""
        return self.get("name") or "default"

    @property
    def initial_cluster_state(self) -> str | Unknown:
        """`new` or `existing`."""
        return self.get("initial-cluster-state") or "new"

    @property
    def data_directory(self) -> str | Unknown:
        """The absolute path of the data directory in the container."""
        name = self.name
        return self._absolute(self.get("data-dir") or (UNKNOWN if name is UNKNOWN else f"{name}.etcd"))

    @property
    def wal_directory(self) -> str | Unknown:
        """The absolute path of `--wal-dir`; "" if the WAL is at its default place in the data directory."""
        return self.get("wal-dir") and self._absolute(self.get("wal-dir"))

    def _absolute(self, path: str | Unknown) -> str | Unknown:
        if path is UNKNOWN:
            return UNKNOWN
        joined = posixpath.join(self.working_directory, path)
        return posixpath.normpath(joined) if joined.startswith("/") else UNKNOWN


def variable_of(name: str) -> str:
    """Return the variable that sets an option."""
    return "ETCD_" + name.upper().replace("-", "_")


def without_credentials(value: str) -> str:
    """Return an option without the user and the password of its URLs."""
    return _CREDENTIALS.sub("", value)


def flags_in(arguments: Sequence[str]) -> dict[str, str]:
    """Return the options in `KEPT` that the arguments set. Of a repeated flag, the last counts.

    etcd exits if a plain word follows a boolean flag. So a flag outside `KEPT` takes such a word as its value.
    """
    found: dict[str, str] = {}
    words = list(arguments)
    while words and words[0].startswith("-") and words[0] not in ("-", "--"):
        name, has_value, value = words.pop(0).removeprefix("-").removeprefix("-").partition("=")
        if not has_value and name in SWITCHES:
            value = "true"
        elif not has_value and words and (name in KEPT or not words[0].startswith("-")):
            value = words.pop(0)
        if name in KEPT:
            found[name] = value
    return found


def options_in_file(text: str) -> dict[str, str] | None:
    """Return all that a config file sets, by the names of the flags; None if etcd could not read the file."""
    try:
        found = yaml.safe_load(text) or {}
    except yaml.YAMLError:
        return None
    if not isinstance(found, dict):
        return None
    return dict(_entries(found, ""))


def _entries(found: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, str]]:
    for name, value in found.items():
        if name in _SECTIONS and isinstance(value, dict):
            yield from _entries(value, _SECTIONS[name])
        elif value is not None:
            yield f"{prefix}{name}", as_text(value)


def as_text(value: object) -> str:
    """Format a value from a config file or a log as it would be written in a flag."""
    if isinstance(value, list):
        return ",".join(map(as_text, value))
    return str(value).lower() if isinstance(value, bool) else str(value)
