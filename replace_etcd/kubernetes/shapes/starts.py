"""Derives the options of one pod, or of a pod template, from what the members were seen to start with. No I/O.

A crashed member may show nothing, and a next pod does not exist yet. Members with the same command and variables run
the same script. So an option on which they agree, apart from their own names and addresses, holds for such a pod too.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.shapes.container_options import in_manifest
from replace_etcd.kubernetes.shapes.etcd_options import (
    CONFIG_FILE,
    KEPT,
    EtcdOptions,
    Source,
    as_text,
    variable_of,
    without_credentials,
)

STATE = "initial-cluster-state"
OF_CLIENTS = (
    *("listen-client-urls", "advertise-client-urls", "auto-tls", "client-cert-auth"),
    *("cert-file", "key-file", "trusted-ca-file"),
)
"""The options for reaching a member. They are taken over even for a changed template, because each use tests them."""
_IDENTITY = ("name", "initial-advertise-peer-urls")
_DIRECTORIES = ("data-dir", "wal-dir", CONFIG_FILE)
_POD = "$(HOSTNAME)"
_OPTION_OF = {variable_of(name): name for name in KEPT}
VARIABLE, ARGUMENTS, SUMMARY = (
    "recognized and used environment variable",
    "Running:",
    "starting an etcd server",
)
_TLS = {
    "starting with client TLS": "",
    "ClientTLS": "",
    "starting with peer TLS": "peer-",
    "peerTLS": "peer-",
}
_TLS_OPTIONS = {
    "cert": "cert-file",
    "key": "key-file",
    "client-cert": "client-cert-file",
    "client-key": "client-key-file",
    "trusted-ca": "trusted-ca-file",
    "client-cert-auth": "client-cert-auth",
}
_IN_SUMMARY = (
    "name",
    "data-dir",
    "wal-dir",
    "listen-peer-urls",
    "listen-client-urls",
    "advertise-client-urls",
)
_IF_STATED = ("initial-cluster", "initial-cluster-state", "initial-cluster-token", "quota-backend-bytes")
"""Used only if not empty: a member with data logs an empty `initial-cluster` and token, whatever it was given."""
_PEER_URLS = "initial-advertise-peer-urls"
_DEFAULT_PEER_URL = re.compile(r"http://(localhost|[\d.]+):2380")
"""Without the option, etcd logs localhost or the address that it has detected."""
_OF_3_4 = {
    "name": "name",
    "data dir": "data-dir",
    "dedicated WAL dir": "wal-dir",
    "advertise client URLs": "advertise-client-urls",
    "initial advertise peer URLs": _PEER_URLS,
}
_PLAIN_VARIABLE = re.compile(rf"pkg/flags: {VARIABLE} (\w+)=(.*)")
_PLAIN_TLS = re.compile(r"embed: (ClientTLS|peerTLS): (.*)")
_PLAIN_OPTION = re.compile(rf"embed: ({'|'.join(_OF_3_4)}) = (.*)")


@dataclass(frozen=True)
class Start:
    """What the etcd of one pod was started with."""

    pod: str
    address: str
    options: EtcdOptions
    containers: list[Container]
    """The pod's container with its variables resolved; also the template's, which lacks what admission has added."""


def options_from(starts: Sequence[Start], container: Container, pod: str) -> EtcdOptions | None:
    """Return the options of a pod's container, or of a template's if `pod` is empty; None if no start shows any."""
    alike = [found for start in starts if (found := _as_start_of(container, start))]
    written = in_manifest(container)
    if not alike:
        shared = _shared(starts, container)
        of_clients = {name: shared.values[name] for name in OF_CLIENTS if name in shared.values}
        return replace(shared, values=of_clients) if of_clients and not written.values else None
    shared = _shared(alike, container)
    own = next((start.options for start in alike if start.pod == pod), shared)
    directory = own.working_directory or shared.working_directory or written.working_directory
    seen = {**shared.values, **own.values}
    return EtcdOptions(own.source, seen if seen.get(CONFIG_FILE) else {**written.values, **seen}, directory)


def _as_start_of(container: Container, start: Start) -> Start | None:
    """Return the start as it applies to this container; None if their specs differ in an input of the script.

    A changed initial cluster state, or a changed `ETCD_*` variable, only makes its own option unknown.
    """
    for other in start.containers:
        own, theirs = _inputs(container), _inputs(other)
        changed = {
            name for name in own.keys() | theirs.keys() if _differ(own.get(name, ""), theirs.get(name, ""))
        }
        state_edits = {name for name in changed if _as_new(own.get(name)) == _as_new(theirs.get(name))}
        if all(name.startswith("ETCD_") and name != "ETCD_CONFIG_FILE" for name in changed - state_edits):
            unknown = {_OPTION_OF.get(name) for name in changed} | ({STATE} if state_edits else set())
            values = {name: value for name, value in start.options.values.items() if name not in unknown}
            return replace(start, options=replace(start.options, values=values))
    return None


def _inputs(container: Container) -> dict[str, str | None]:
    """Return all that a script gets from the spec. A variable whose value the spec does not show is None."""
    variables = {each.name: None if each.value_from else each.value or "" for each in container.env}
    sources = " ".join(source.description for source in container.env_from)
    return variables | {
        "the command": "\0".join(container.command_line),
        "the sources": sources,
        "the directory": container.working_directory,
    }


def _differ(one: str | None, other: str | None) -> bool:
    return one != other and None not in (one, other)


def _as_new(text: str | None) -> str:
    return (text or "").replace("existing", "new")


def _shared(starts: Sequence[Start], container: Container) -> EtcdOptions:
    """Return the options on which the starts agree. A process takes precedence over a log, which shows defaults too."""
    running = [start for start in starts if start.options.source is Source.PROCESS]
    values = {}
    for name in KEPT:
        knowing = _knowing(running, name) or _knowing(starts, name)
        if (value := _common(knowing, name, container)) is not None:
            values[name] = value
    directory = _only(start.options.working_directory for start in running)
    return EtcdOptions(Source.PROCESS if running else Source.LOG, values, directory or "")


def _knowing(starts: Sequence[Start], name: str) -> list[Start]:
    return [start for start in starts if name in start.options.values]


def _common(starts: Sequence[Start], name: str, container: Container) -> str | None:
    """Return the option's value for any pod: the same in all starts, perhaps with a placeholder for name or address."""
    literal = _only(start.options.values[name] for start in starts)
    if name == "initial-cluster" or (len(starts) > 1 and literal is not None):
        return literal
    general = _only(_for_any_pod(start, name, container) for start in starts)
    if len(starts) == 1 and general:
        # A single member does not show what its script derives from the ordinal.
        ordinal = starts[0].pod.rpartition("-")[2]
        has_ordinal = name in _DIRECTORIES and ordinal in re.findall(r"\d+", general)
        if has_ordinal or (name in _IDENTITY and general == literal):
            return None
    return general


def _for_any_pod(start: Start, name: str, container: Container) -> str:
    value = re.sub(rf"{re.escape(start.pod)}(?!\d)", _POD, start.options.values[name])
    variable = next((each.name for each in container.env if each.field_path == "status.podIP"), "POD_IP")
    return (
        re.sub(rf"(?<=[/\[]){re.escape(start.address)}(?=[:\]])", f"$({variable})", value)
        if start.address
        else value
    )


def _only(values: Iterable[str]) -> str | None:
    distinct = set(values)
    return distinct.pop() if len(distinct) == 1 else None


# Reads the options that etcd logs at its start, which is the only source for a crashed member.
#
# Every release logs its variables, at any log level. From 3.5 on it also logs its arguments. The options of 3.4, and
# those of a config file, are known only from the summary that follows. For example:
#
#     {"msg":"recognized and used environment variable","variable-name":"ETCD_NAME","variable-value":"etcd-0"}
#     {"msg":"Running: ","args":["etcd","--data-dir=/data"]}


@dataclass
class _Start:
    environment: dict[str, str] = field(default_factory=dict)
    arguments: list[str] | None = None
    summary: dict[str, str] = field(default_factory=dict)


def options_in_log(log: str) -> EtcdOptions:
    """Return the options of the last start in a container's log. A script may start etcd more than once."""
    start = _Start()
    for message, fields in _entries(log):
        if message in (VARIABLE, ARGUMENTS) and (start.arguments is not None or start.summary):
            start = _Start()
        if message == VARIABLE:
            start.environment[str(fields.get("variable-name"))] = str(fields.get("variable-value", ""))
        elif message == ARGUMENTS and isinstance(arguments := fields.get("args"), list):
            start.arguments = [*map(str, arguments[1:])]
        elif message == SUMMARY:
            start.summary |= _of_summary(fields)
        elif message in _TLS:
            start.summary |= _of_tls(str(fields.get("tls-info")), _TLS[message])
    return _options_of(start)


def _options_of(start: _Start) -> EtcdOptions:
    # etcd exits if a flag shadows a variable, so a variable that it has used is its option.
    used = {
        name: start.environment[variable_of(name)] for name in KEPT if variable_of(name) in start.environment
    }
    values = start.summary | used
    # With ETCD_CONFIG_FILE, etcd logs no variable, and its arguments say nothing.
    if start.arguments or (start.arguments is not None and start.environment):
        values |= EtcdOptions.of_process(start.arguments, start.environment).values
    values = {name: without_credentials(value) for name, value in values.items()}
    return EtcdOptions(Source.LOG, values) if values else EtcdOptions()


def _of_summary(fields: Mapping[str, Any]) -> dict[str, str]:
    logged = {name: as_text(value) for name, value in fields.items() if value is not None}
    found = {name: logged[name] for name in _IN_SUMMARY if name in logged}
    found |= {name: logged[name] for name in _IF_STATED if logged.get(name)}
    if (urls := logged.get(_PEER_URLS)) and not _DEFAULT_PEER_URL.fullmatch(urls):
        found[_PEER_URLS] = urls
    return found


def _of_tls(text: str, prefix: str) -> dict[str, str]:
    pairs = (part.partition("=") for part in text.split(","))
    logged = {name.strip(): value.strip() for name, _, value in pairs}
    return {prefix + option: logged[name] for name, option in _TLS_OPTIONS.items() if name in logged}


def _entries(log: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the message and the fields of each line, in etcd's formats: JSON, `console`, and the plain text of 3.4."""
    for line in log.splitlines():
        if found := _PLAIN_VARIABLE.search(line):
            yield VARIABLE, {"variable-name": found[1], "variable-value": found[2]}
        elif found := _PLAIN_TLS.search(line):
            yield found[1], {"tls-info": found[2]}
        elif found := _PLAIN_OPTION.search(line):
            yield SUMMARY, {_OF_3_4[found[1]]: found[2]}
        elif (brace := line.find('{"')) >= 0:
            try:
                fields = json.loads(line[brace:])
            except ValueError:
                continue
            yield str(fields.get("msg") or line[:brace].strip().rpartition("\t")[2]).strip(), fields
