r"""Drops what a shell prints about its own commands (`set -x`, `set -v`) from a container's output. No I/O.

A trace has the values of variables, and so the passwords of Secrets, in forms that no pattern can find. Nor can every
line of a trace be recognized: `PS4` may be any text, dash prints a multi-line argument without quotes, and a log may
begin in the middle of a line. So once the output shows any sign of a trace, the rule is reversed: a line stays only if
it is recognized as something else, which is etcd's log, an error, or a message of the script.
"""

import re
from collections.abc import Iterator

from replace_etcd.runtime.passwords import without_passwords

LEFT_OUT = "+ (the trace of a shell is left out)"
"""Stands for output of which nothing else remains, so that the output is not taken for empty."""
_COLOUR = re.compile(r"\x1b\[[0-9;]{0,20}[A-Za-z]")
_OF_ETCD = re.compile(
    r'\{"level":|\d[\w:.+-]{8,40}\t[A-Za-z]{4,6}\t|[\d-]{10} [\d:.]{8,20} [CEWNIDT] \| |raft[\d/]{10} '
)
_OF_PROGRAMS = re.compile(
    r"(?:panic|fatal error|runtime(?:/cgo)?|SIG[A-Z]{3,4}|bad flag syntax|flag [a-z ]+): |\[signal |goroutine \d+ "
    r"|runtime stack:|Usage:$|  etcd \[flags\]|\t\S+\.(?:go|s):\d+|created by |[\w./@-]+\.[\w.(*)\[\]]+\(.*\)$"
    r"|(?:\w+ )?[\d:.]{8,12} +(?:INFO|WARN|ERROR|DEBUG) +==> |replace-etcd does not run "
    r"|[\w./-]+: (?:line )?\d+: .*(?:: |Killed|Terminated|Aborted|Segmentation)"
    r"|[\w./-]+: (?:-c|eval): line \d+: (?:syntax error|unexpected EOF)|(?i:\[(?:error|fatal)\]|(?:error|fatal):) "
)
"""A crash of a Go program, a line of a chart's logger or of our wrapper, and an error of the shell or with a level."""

_MARKED = re.compile(r"\++(?![-+=]|$)")
"""The beginning of a trace with the default `PS4` of any shell, or with another that begins with a plus sign."""
_MARKED_IN_LINE = re.compile(r"(?<=[.:]) ?\++ |(?<![\sA-Z\d+-])\++ ")
"""A trace that follows output without a line break, such as `waiting...` or the body of a response."""
_SHELL_CODE = re.compile(
    r"(?:^|[\s>])(?:'\[' |\[\[? .* \]\]?(?:;|$)|exit \d+$|exec \S*etcd(?: |$)|set [-+][a-z]+\b|(?:echo|printf) )"
    r'|PS4=|>&2|2>|; (?:then|do)$|"\$[{(\w@]| (?:\|\||&&) '
)
_COMMAND = re.compile(r"(?:^|\s)(?:--?[a-zA-Z]|[A-Z][A-Z\d_]+=|\S*etcdctl [a-z]+ )")
_SENTENCE_START = re.compile(r"[A-Za-z][a-z]* (?!\d+:|[A-Z][a-z]{2} +\d)")
"""The first word of a message, unless a line number or a date follows, as in a `PS4`."""
_SMALL_WORD = re.compile(r" (?:the|this|to|is|are|was|has|must|needs|with|without) ")
"""A word that a message has before it names an option or a variable, and that a command does not have."""
_ERROR = re.compile(
    r"(?i)(?<![^\s\[(\"=])(?:error|fatal|panic|warn(?:ing)?|fail(?:s|ed|ure)?|cannot|can't|couldn't|unable|denied"
    r"|refused|invalid|unsupported|unknown|unbound|unhealthy|unreachable|missing|required|usage|not|no such|no space"
    r"|timed out|connection reset|exceeded|read-only|killed|segmentation fault|illegal instruction)(?![^\s\]):;,.!\"])"
)
_PROSE = re.compile(r"(?:(?:[A-Za-z][a-z']*(?:-[a-z]+|-\d)?|/[\w./-]+|\d{1,3})[:;,.!]?(?: |$)){3,}")
_ECHO = re.compile(r"(?:^|[\s>])(?:echo(?: -[en]+)?|printf) (.*?)(?: ?1?>&2)?$")
_LEAVES = re.compile(r"(?:^| )(?:exit|return)(?: \d+)?$")
_QUOTED = re.compile(r"""\\.|\$'(?:\\.|[^'\\])*'|'[^']*'|"'+\"""")
_SWITCHES_ON = re.compile(
    r"PS4|xtrace|-o verbose|(?:\bset|sh)(?: +-[a-z]+| +[a-z]+fail| +err\w+| +nounset)* +-[a-z]*[xv]"
)


def switches_tracing_on(script: str) -> bool:
    """Whether a command line, a script or a variable asks a shell for a trace."""
    return bool(_SWITCHES_ON.search(script))


def without_traces(output: str, *, is_traced: bool = False) -> str:
    """Return the output without a shell's traces, and with the passwords hidden outside etcd's own lines.

    `is_traced` says that there may be a trace even if the output shows no sign of one. etcd's lines stay as they are,
    because they are parsed, and only their messages are quoted.
    """
    lines = output.split("\n")
    plain = {i: _COLOUR.sub("", line).rstrip() for i, line in enumerate(lines) if not _OF_ETCD.match(line)}
    is_traced = is_traced or any(map(_is_sign_of_trace, plain.values()))
    if is_traced:
        kept = dict(_recognized(plain))
    else:
        kept = {i: lines[i] for i, line in plain.items() if not _is_prefixed_command(line)}
    cleaned = "\n".join(
        without_passwords(kept[i]) if i in kept else line
        for i, line in enumerate(lines)
        if i in kept or i not in plain
    )
    return LEFT_OUT if output.strip() and not cleaned.strip() else cleaned


def without_marked_traces(output: str) -> str:
    """Return the output of a script of ours without the traces that `SHELLOPTS` in the container switches on."""
    lines = dict(enumerate(output.split("\n")))
    traces = _marked_lines(lines)
    return "\n".join(line for i, line in lines.items() if i not in traces)


def _is_sign_of_trace(line: str) -> bool:
    if _MARKED.match(line) or _MARKED_IN_LINE.search(line):
        return True
    return bool(_SHELL_CODE.search(line)) and not _OF_PROGRAMS.match(line)


def _is_prefixed_command(line: str) -> bool:
    """Whether the line may be the trace of a `PS4` that was set where neither the log nor the manifest shows it."""
    command = _COMMAND.search(line)
    if command is None or _SMALL_WORD.search(line, 0, command.start() + 1):
        return False
    return not (_SENTENCE_START.match(line) or _ERROR.search(line) or _OF_PROGRAMS.match(line))


def _marked_lines(lines: dict[int, str]) -> set[int]:
    """Return the numbers of the marked lines, and of the further lines of their quoted arguments."""
    marked = {i for i, line in lines.items() if _MARKED.match(line)}
    found = set(marked)
    for first in marked:
        last, is_open = first, "'" in _QUOTED.sub("", lines[first])
        while is_open and last + 1 in lines and last + 1 not in marked:
            last += 1
            is_open = "'" in _QUOTED.sub("", f"'{lines[last]}")
        if not is_open:  # else it is an apostrophe in a trace of dash, which quotes nothing
            found.update(range(first, last + 1))
    return found


def _recognized(lines: dict[int, str]) -> Iterator[tuple[int, str]]:
    """Yield the lines of traced output that are known to be no part of a trace."""
    traces = _marked_lines(lines)
    echoes = {i: _words(found[1]) for i, line in lines.items() if (found := _ECHO.search(line))}
    last_messages = _last_messages(lines, echoes)
    has_own_prefix = any(_SHELL_CODE.search(line) for i, line in lines.items() if i not in traces)
    shell_quotes = not has_own_prefix and any(" '" in lines[i] for i in traces)
    is_after_whole_trace = False
    for i, line in lines.items():
        if i in traces:
            is_after_whole_trace = shell_quotes or (not has_own_prefix and len(line.split()) == 2)
            continue
        before_trace = re.split(r" ?\++ ", line)[0]
        if not line or (_words(line) and _words(line) in (echoes.get(i - 1), *last_messages)):
            yield i, line
        elif _OF_PROGRAMS.match(before_trace) or _is_error(before_trace):
            yield i, before_trace
        elif is_after_whole_trace and _PROSE.fullmatch(line):
            yield i, line


def _last_messages(lines: dict[int, str], echoes: dict[int, set[str]]) -> list[set[str]]:
    """Return the words of each `echo` with which the script has ended.

    Their output may be anywhere, because the log merges two streams. An earlier `echo` may have fed a pipe instead.
    """
    messages = list(echoes.values())
    for i in reversed(lines):
        if lines[i] and not (i in echoes or _LEAVES.search(lines[i]) or _words(lines[i]) in messages):
            return [words for number, words in echoes.items() if number > i]
    return messages


def _is_error(line: str) -> bool:
    """Whether the line reports an error, and is no command that merely has such a word among its arguments."""
    error = _ERROR.search(line)
    return error is not None and not (_SHELL_CODE.search(line) or _COMMAND.search(line, 0, error.start()))


def _words(text: str) -> set[str]:
    return set(re.findall(r"\w+", re.sub(r"\\[nt]|%[a-z]", " ", text)))
