"""Checks the options that a start script passed to etcd in a rehearsal (see `kubernetes/pods/wrapper.py`). No I/O."""

from dataclasses import dataclass
from typing import Self
from urllib.parse import urlsplit

from replace_etcd.kubernetes.objects import NotFound, Pod
from replace_etcd.kubernetes.pods.wrapper import OVERRIDDEN, SEPARATOR
from replace_etcd.kubernetes.shapes.container_options import OBSERVED
from replace_etcd.kubernetes.shapes.data_directory import locate_data
from replace_etcd.kubernetes.shapes.etcd_options import (
    CONFIG_FILE,
    DEFAULT_PEER_URL,
    UNKNOWN,
    EtcdOptions,
    flags_in,
    variable_of,
)
from replace_etcd.models.target import ReplacementTarget

_LOOPBACK = ("localhost", "127.0.0.1", "::1")


@dataclass(frozen=True)
class RehearsedStart:
    """The options with which the start script called the wrapper that stands in for etcd."""

    options: EtcdOptions
    set_twice: list[str]
    """The options given both as a flag and as a variable, which etcd refuses, unless the wrapper overrides them."""

    @classmethod
    def of(cls, seen: str) -> Self | None:
        """Parse the wrapper's file; None until the file is complete.

        Its fields: the working directory, the argument count, the arguments, the variables, the config file, `end`.
        """
        *fields, end = seen.split(SEPARATOR)
        if end.strip() != "end":
            return None
        directory, count, *words, config_text = fields
        arguments = words[: int(count)]
        environment = dict(word.partition("=")[::2] for word in words[int(count) :])
        options = EtcdOptions.of_process(arguments, environment, directory, config_text)
        twice = [
            name
            for name in flags_in(arguments)
            if variable_of(name) in environment and name not in OVERRIDDEN
        ]
        return cls(options, twice if options.is_unset(CONFIG_FILE) else [])

    def differences(self, target: ReplacementTarget, own: Pod, addresses: list[str]) -> list[str]:
        """Describe why this etcd would not be the target's member. The rehearsal's Pod had these IP `addresses`."""
        options = self.options
        if options.name is UNKNOWN:
            return [f"its config file {options.stated(CONFIG_FILE)} is not valid YAML"]
        problems = [
            f"--{name} is also set as {variable_of(name)}, which etcd refuses" for name in self.set_twice
        ]
        if options.name != target.member_name:
            problems.append(f"its name is {options.name} instead of {target.member_name}")
        if options.is_on("force-new-cluster"):
            problems.append("it has --force-new-cluster")
        return [*problems, *self._of_urls(target.peer_urls, addresses), *self._of_volume(target, own)]

    def _of_urls(self, listed: list[str], addresses: list[str]) -> list[str]:
        """Check the peer URLs. The wrapper sets the advertised URL, so a script may omit it or use another name."""
        problems = []
        advertised = self.options.listed("initial-advertise-peer-urls")
        if not all(any(_is_same_pod(url, own, addresses) for own in listed) for url in advertised):
            problems.append(f"its peer URL is {', '.join(advertised)} instead of {', '.join(listed)}")
        listening = self.options.listed("listen-peer-urls") or [DEFAULT_PEER_URL]
        schemes = {urlsplit(url).scheme for url in listening if urlsplit(url).hostname not in _LOOPBACK}
        if not schemes & {urlsplit(url).scheme for url in listed}:
            problems.append(
                f"it listens for its peers at {', '.join(listening)}, and not at {', '.join(listed)}"
            )
        return problems

    def _of_volume(self, target: ReplacementTarget, own: Pod) -> list[str]:
        etcd = own.container_spec(target.container).with_fields({OBSERVED: self.options})
        try:
            data = locate_data(own.with_container(etcd), target.container)
        except NotFound as error:
            return [str(error)]
        if (data.volume, data.data_path, data.log_path) == (
            target.data_volume,
            target.data_path,
            target.log_path,
        ):
            return []
        return [
            f"its data is in {_place(data.data_path, data.log_path)} on {data.volume}, but the run would empty"
            f" {_place(target.data_path, target.log_path)} on {target.data_volume}"
        ]


def _place(data_path: str, log_path: str) -> str:
    return f"{data_path} and {log_path}" if log_path else data_path


def _is_same_pod(url: str, listed: str, addresses: list[str]) -> bool:
    """Whether two URLs differ at most in how they name the pod: by its address, or with more or less of its domain."""
    given, own = urlsplit(url), urlsplit(listed)
    host, own_host = given.hostname or "", own.hostname or ""
    is_same_host = host in addresses or host.partition(".")[0] == own_host.partition(".")[0]
    is_address = own_host.replace(".", "").isdigit()
    has_same_port = given.netloc.rpartition(":")[2] == own.netloc.rpartition(":")[2]
    return given.scheme == own.scheme and has_same_port and (host == own_host if is_address else is_same_host)
