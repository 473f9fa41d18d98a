"""Reads the last lines of etcd's log, and says what they show about the member.

The module is pure, so that workflows can use it. Keys and requests appear in the log and can contain any text.
Therefore only a line's message and error are read, and a line that is not fatal must begin with a known phrase.
"""

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import takewhile

from replace_etcd.diagnosis import etcd_messages as messages
from replace_etcd.diagnosis.etcd_messages import Message, Trouble

TAIL_LINES = 3000
"""How many lines to ask for. After a fault Go prints the stack of every goroutine, below the line that matters."""

_WIDTH = 200
_DAMAGE = (Trouble.DAMAGED_LOG, Trouble.DAMAGED_DATABASE)
_CURRENT_ENTRIES = 300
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
_USAGE_OR_FRAME = re.compile(r"^(?:  etcd \[flags\]|go\.etcd\.io/)", re.MULTILINE)
_CRASH = re.compile(
    r"(?:panic|fatal error|runtime(?:/cgo)?|flag provided but not defined|flag needs an argument|bad flag syntax): "
    r'|invalid (?:boolean )?value "'
)
_AFTER_CRASH = re.compile(r"goroutine \d+ |runtime stack:|Usage:$")
_FRAME = re.compile(
    r"\t|created by |main\.main\b|runtime\.\w|panic\(|[a-z0-9]{2,6} +0x[0-9a-f]+$|[a-z.]{3,40}/[\w./@-]{1,200}\.[\w(]"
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
    member_id: str = ""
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
    if finding and finding.trouble not in _DAMAGE:
        return finding
    causes = messages.STORAGE_CAUSES + (messages.SNAPSHOT_DAMAGE if finding else ())
    if cause := _match(causes, _beginning(before, messages.STORAGE_WARNINGS), fatal=True):
        return cause
    if any(words in ending[0].text for words in messages.CONSEQUENCES) and not _beginning(
        before, messages.STARTS
    ):
        return None
    return finding or _log_without_identity(before)


def is_etcd_log(text: str) -> bool:
    """Whether etcd itself started, and not only an entrypoint script or the container runtime."""
    return bool(_USAGE_OR_FRAME.search(text)) or any(_PACKAGES.search(entry.source) for entry in _parse(text))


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


def _log_without_identity(entries: list[_Entry]) -> LogFinding | None:
    """etcd 3.7 reads a log without its first records as that of member 0, and then crashes on a nil pointer."""
    if any(entry.member_id == "0" for entry in _beginning(entries, [messages.RESTART])):
        return LogFinding(Trouble.DAMAGED_LOG, f"{messages.RESTART}: local-member-id 0", fatal=True)
    return None


def _running_trouble(entries: list[_Entry]) -> LogFinding | None:
    """Find the most specific trouble among the warnings that are still current."""
    until_signal = takewhile(lambda entry: not _begins(entry, messages.SIGNALS), entries)
    logged = [entry for entry in until_signal if entry.level]
    recoveries = [i for i, entry in enumerate(logged) if _begins(entry, messages.RECOVERIES)]
    current = logged[recoveries[-1] + 1 if recoveries else 0 :][-_CURRENT_ENTRIES:]
    peers = _beginning(current, messages.PEER_WARNINGS)
    if finding := _match(messages.PEER_CAUSES, peers, fatal=False):
        return finding
    for message in messages.RUNNING:
        # etcd logs the same line about a database that is only slow to open, and then goes on.
        candidates = current[-2:] if message.trouble is Trouble.DATA_LOCKED else current
        if found := _beginning(candidates, [message.phrase]):
            return LogFinding(message.trouble, _shorten(found[-1].message), fatal=False)
    certificates = [cause for cause in messages.PEER_CAUSES if cause.trouble is Trouble.CERTIFICATE]
    if finding := _match(certificates, _beginning(current, messages.PEER_REJECTIONS), fatal=False):
        return finding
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
    # Not splitlines(): that also splits at characters which a key may contain unescaped.
    lines = [line for raw in text.split("\n") if (line := raw.rstrip())]
    if lines and lines[0].endswith("}") and not _logged(lines[0]):
        del lines[0]  # the rest of a line that began before the tail
    entries: list[_Entry] = []
    plain: list[str] = []
    for line in lines:
        if entry := _logged(line):
            entries += [*_unlogged(plain), entry]
            plain = []
        else:
            plain.append(line)
    return entries + _unlogged(plain)


def _unlogged(lines: list[str]) -> list[_Entry]:
    """Parse consecutive lines that no logger wrote. An error is a crash only if a stack or the usage follows."""
    end = next((i for i, line in enumerate(lines) if _AFTER_CRASH.match(line)), len(lines))
    stack = list(takewhile(lambda line: not _AFTER_CRASH.match(line), lines[end + 1 :]))
    entries: list[_Entry] = []
    for line in lines[:end]:
        if entries and line.startswith("[signal "):
            entries[-1].error = line.strip("[]")
        elif end < len(lines) and _CRASH.match(line):
            entries.append(_Entry(line, crash=True))
        elif not _FRAME.match(line):
            entries.append(_Entry(line))
    if entries and entries[-1].crash:
        entries[-1].stack = stack
    return entries


def _logged(line: str) -> _Entry | None:
    """Parse a line of one of etcd's loggers."""
    if line.startswith("{"):
        fields = _json_strings(line)
        return _zap_entry(fields) if "level" in fields and "msg" in fields else None
    if match := _ZAP_CONSOLE.match(line):
        message, _, rest = match["rest"].partition("\t")
        columns = {"msg": message, "level": match["level"].lower(), "caller": match["source"]}
        return _zap_entry(_json_strings(rest) | columns)
    if match := _CAPNSLOG.match(line):
        return _Entry(match["rest"], _CAPNSLOG_LEVELS.get(match["level"], "debug"), source=match["source"])
    if match := _RAFT.match(line):
        return _Entry(match["rest"], (match["level"] or "panic").lower(), source="raft")
    return None


def _zap_entry(fields: dict[str, str]) -> _Entry:
    error, source, member_id = (fields.get(name, "") for name in ("error", "caller", "local-member-id"))
    return _Entry(fields["msg"], fields["level"], error, source, member_id)


def _json_strings(text: str) -> dict[str, str]:
    try:
        fields = json.loads(text)
    except (ValueError, RecursionError):
        return {}
    return {k: v for k, v in fields.items() if isinstance(v, str)} if isinstance(fields, dict) else {}
