"""Reads the last lines of etcd's log, and says what they show about the member.

The module is pure, so that workflows can use it. Keys and requests appear in the log and can contain any text.
Therefore only a line's message and error are read, and a line that is not fatal must begin with a known phrase.
"""

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import cache

from replace_etcd.diagnosis import etcd_messages as messages
from replace_etcd.diagnosis.etcd_messages import Message, Trouble

TAIL_LINES = 3000
"""How many lines to ask for. After a fault Go prints the stack of every goroutine, below the line that matters."""

_WIDTH = 200
_SHUTDOWN_ENTRIES = 200
"""A process that logs more entries than this after a fatal line has survived that line."""

_ZAP_CONSOLE = re.compile(
    r"\d[\w:.+-]{8,40}\t(?P<level>[A-Za-z]{4,6})\t(?:[\w.-]{1,40}\t)?(?P<source>\S{1,200}\.go:\d+)\t(?P<rest>.*)"
)
_CAPNSLOG = re.compile(
    r"[\d-]{10} [\d:.]{8,20} (?P<level>[CEWNIDT]) \| (?P<source>[\w/.-]{1,60}): (?P<rest>.*)"
)
_RAFT = re.compile(r"raft[\d/]{10} [\d:]{8} (?:(?P<level>[A-Z]{4,5}): )?(?P<rest>.*)")
_CAPNSLOG_LEVELS = {"C": "fatal", "E": "error", "W": "warn", "N": "info", "I": "info"}
_FATAL_LEVELS = ("fatal", "panic")
_PACKAGES = re.compile(
    r"(?:^|/)(?:etcdmain|embed|etcdserver|rafthttp|raft|membership|mvcc|backend|wal|snap|storage|schema|flags"
    r"|netutil|v3rpc|txn|apply|osutil|auth|api)\b|/(?:raft|log|node)\.go"
)
_CRASH = re.compile(r"(?:panic|fatal error|runtime(?:/cgo)?): ")
_GOROUTINE = re.compile(r"goroutine \d+ |runtime stack:")
_FRAME = re.compile(
    r"\s|created by |\.\.\.|goroutine \d+ |runtime stack:|-----$|[a-z0-9]{2,6} +0x[0-9a-f]+$"
    r"|(?:panic|main\.main|runtime\.\w+|[\w.-]+/[^\s(]+|[\w/.-]+\.(?=[\w(*).]*\()\w*)(?:\(.*)?$"
)
_FLAG_ERROR = re.compile(
    r"flag provided but not defined: |flag needs an argument: |bad flag syntax: |invalid (?:boolean )?value \""
)
_COLOUR = re.compile(r"\x1b\[[0-9;]{0,20}[A-Za-z]")


@dataclass(frozen=True)
class LogFinding:
    """What a log shows."""

    trouble: Trouble
    quote: str
    """etcd's own decisive words: one line of at most 200 characters."""
    fatal: bool
    """Whether the process ended because of it. Otherwise the trouble may be a peer's, not this member's."""


@dataclass
class _Entry:
    message: str
    level: str = ""
    """Empty for a line that no logger wrote: that of an entrypoint script, or of Go's runtime."""
    error: str = ""
    source: str = ""
    stack: list[str] = field(default_factory=list)
    """The frames of the goroutine that crashed."""
    crash: bool = False

    @property
    def text(self) -> str:
        return f"{self.message}: {self.error}" if self.error else self.message

    @property
    def ends_process(self) -> bool:
        if self.crash or self.level in _FATAL_LEVELS:
            return True
        return self.level in ("warn", "error") and (
            self.message.startswith(messages.EXITS) or self.error.startswith(messages.EXITS)
        )


def read_log(text: str) -> LogFinding | None:
    """Say what the last lines of one container run show, or None if nothing known is in them."""
    before, ending = _split_at_end(_parse(text))
    if not ending:
        return _running_trouble(before)
    finding = _match(messages.FATAL, ending, fatal=True)
    if finding and finding.trouble is Trouble.PEERS_UNREACHABLE:
        return _match(messages.PEER_CAUSES, _beginning(before, messages.PEER_WARNINGS), fatal=True) or finding
    if finding is None or finding.trouble in _DAMAGE:
        warnings = _beginning(before, messages.STORAGE_WARNINGS)
        return _match(messages.STORAGE_CAUSES, warnings, fatal=True) or finding
    return finding


def is_etcd_log(text: str) -> bool:
    """Whether etcd itself started, and not only an entrypoint script or the container runtime."""
    return "\n  etcd [flags]" in text or any(
        _PACKAGES.search(entry.source) or any(frame.startswith("go.etcd.io/") for frame in entry.stack)
        for entry in _parse(text)
    )


def last_error(text: str) -> str | None:
    """Return the line with which etcd ended, known or not, without its caller and its stack trace."""
    _, ending = _split_at_end(_parse(text))
    return _shorten(ending[0].text) if ending else None


def last_lines(text: str, count: int = 5) -> list[str]:
    """Return the last meaningful lines for people. Lines that follow a fatal line are left out."""
    before, ending = _split_at_end(_parse(text))
    lines: list[str] = []
    for entry in reversed([*before, *ending[:1]]):
        if len(lines) >= count:
            break
        line = _shorten(f"{entry.level}: {entry.text}" if entry.level else entry.text)
        if line and line not in lines:
            lines.append(line)
    return lines[::-1]


_DAMAGE = (Trouble.DAMAGED_LOG, Trouble.DAMAGED_DATABASE, Trouble.DAMAGED_SNAPSHOT)


def _split_at_end(entries: list[_Entry]) -> tuple[list[_Entry], list[_Entry]]:
    """Return the last process's entries before its end, and the entries with which it ended."""
    starts = [
        i for i, entry in enumerate(entries) if entry.level and entry.message.startswith(messages.STARTS)
    ]
    entries = entries[starts[-1] if starts else 0 :]
    logged = [i for i, entry in enumerate(entries) if entry.level]
    earliest = logged[-_SHUTDOWN_ENTRIES] if len(logged) > _SHUTDOWN_ENTRIES else 0
    ends = [i for i in range(earliest, len(entries)) if entries[i].ends_process]
    return (entries[: ends[0]], [entries[i] for i in ends]) if ends else (entries, [])


def _running_trouble(entries: list[_Entry]) -> LogFinding | None:
    """Find the most specific trouble among the warnings that are still current."""
    logged = [entry for entry in entries if entry.level]
    recoveries = [i for i, entry in enumerate(logged) if _begins(entry, messages.RECOVERIES)]
    current = logged[recoveries[-1] + 1 if recoveries else 0 :][-_SHUTDOWN_ENTRIES:]
    peers = _beginning(current, messages.PEER_WARNINGS)
    if finding := _match(messages.PEER_CAUSES, peers, fatal=False):
        return finding
    for message in messages.RUNNING:
        # etcd logs the same line about a database that is only slow to open, and then goes on.
        candidates = current[-2:] if message.trouble is Trouble.DATA_LOCKED else current
        if found := _beginning(candidates, [message.phrase]):
            return LogFinding(message.trouble, _shorten(found[-1].message), fatal=False)
    if peers:
        return LogFinding(Trouble.PEERS_UNREACHABLE, _shorten(peers[-1].error or peers[-1].text), fatal=False)
    if drifts := _beginning(current, messages.CLOCK_WARNINGS):
        return LogFinding(Trouble.CLOCK, _shorten(drifts[-1].text), fatal=False)
    return None


def _match(table: Iterable[Message], entries: Sequence[_Entry], *, fatal: bool) -> LogFinding | None:
    texts = [(entry, entry.text, "\n".join([entry.text, *entry.stack])) for entry in entries]
    for message in table:
        for entry, text, context in texts:
            match = _pattern(message.phrase).search(text)
            if match and (not message.within or any(words in context for words in message.within)):
                # Whoever mends the environment needs the path, the address or the flag beside the phrase.
                about_data = message.trouble in messages.CURED_BY_REPLACEMENT
                quote = match[0] if about_data else entry.error or text
                return LogFinding(message.trouble, _shorten(quote), fatal)
    return None


def _beginning(entries: Iterable[_Entry], phrases: Sequence[str]) -> list[_Entry]:
    return [entry for entry in entries if entry.level and _begins(entry, phrases)]


def _begins(entry: _Entry, phrases: Sequence[str]) -> bool:
    return any(_pattern(phrase).match(entry.message) for phrase in phrases)


@cache
def _pattern(phrase: str) -> re.Pattern[str]:
    """Turn Go's format verbs into bounded wildcards, which keep the search linear."""
    pattern = re.sub("%[dx]", "[0-9a-f]{1,20}", re.escape(phrase))
    return re.compile(re.sub("%[sv]", r"\\S{1,256}", pattern).replace("%q", r'"[^"]{0,256}"'))


def _shorten(text: str) -> str:
    """Make one printable line. A Go error has its cause at the end, so the middle is left out."""
    line = " ".join("".join(c if c.isprintable() else " " for c in _COLOUR.sub("", text)).split())
    return line if len(line) <= _WIDTH else f"{line[:80]} ... {line[85 - _WIDTH :]}"


def _parse(text: str) -> list[_Entry]:
    entries: list[_Entry] = []
    crash: _Entry | None = None
    stacks = 0
    in_usage = False
    # Not splitlines(): that also splits at characters which a key may contain unescaped.
    for number, raw in enumerate(text.split("\n")):
        line = raw.rstrip()
        if not line:
            continue
        if entry := _logged(line):
            entries.append(entry)
        elif line == "Usage:" or in_usage:
            if not in_usage and entries and _FLAG_ERROR.match(entries[-1].text):
                entries[-1].crash = True
            in_usage = True
        elif _CRASH.match(line):
            # The first line may be the rest of a longer one: it is a crash only if a stack follows directly.
            crash, stacks = _Entry(line, crash=number > 0), 0
            entries.append(crash)
        elif crash and line.startswith("[signal "):
            crash.error = line.strip("[]")
        elif _GOROUTINE.match(line):
            stacks += 1
            if crash and crash is entries[-1]:
                crash.crash = True
        elif not _FRAME.match(line[:400]):
            entries.append(_Entry(line))
        elif crash and stacks == 1:
            crash.stack.append(line)
    return entries


def _logged(line: str) -> _Entry | None:
    """Parse a line of one of etcd's loggers."""
    if line.startswith("{"):
        fields = _json_strings(line)
        if "level" not in fields or "msg" not in fields:
            return None
        return _Entry(fields["msg"], fields["level"], fields.get("error", ""), fields.get("caller", ""))
    if match := _ZAP_CONSOLE.match(line):
        message, _, rest = match["rest"].partition("\t")
        return _Entry(message, match["level"].lower(), _json_strings(rest).get("error", ""), match["source"])
    if match := _CAPNSLOG.match(line):
        return _Entry(match["rest"], _CAPNSLOG_LEVELS.get(match["level"], "debug"), source=match["source"])
    if match := _RAFT.match(line):
        return _Entry(match["rest"], (match["level"] or "panic").lower(), source="raft")
    return None


def _json_strings(text: str) -> dict[str, str]:
    try:
        fields = json.loads(text)
    except (ValueError, RecursionError):
        return {}
    return {k: v for k, v in fields.items() if isinstance(v, str)} if isinstance(fields, dict) else {}
