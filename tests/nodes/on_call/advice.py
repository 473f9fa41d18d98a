"""What a person takes from the product's output: its sentences, and the commands to paste. No I/O."""

import re

COMMAND = re.compile(
    r"\s+((?:kubectl|replace-etcd|sleep) .*|(?:for |until |while |printf |echo |\w+=|[\[({])[^`]*kubectl .*)"
)
OURS = re.compile(r"replace-etcd (?:--local )?([a-z-]+)")
PROGRESS = re.compile(r"\s*\d+\.\d s  ")
TABLE = re.compile(r"  (POD|\S+-\d+)  ")
NEEDS_A_PERSON = re.compile(
    r"kubectl (-n \S+ )?edit |<[a-z][\w -]*>|[ =](POD|NAME|NAMESPACE|NODE|FILE|SECRET|IMAGE|VALUE|SIZE)( |/|$)"
)
"""An editor, or a placeholder."""
ABOUT_KEPT_DATA = re.compile(r"--undo|--delete-old-data|--source[ =]\S+/\.")
MOVE = re.compile(r"`([^`]*replace-etcd [^`]*--new-volume[^`]*)`")
SOURCE = re.compile(r"--source[ =]([\w-]+)")
ANSWERS = ("resolve", "abort", "approve", "decline", "confirm-node-down")


def subcommand(line):
    """The command of replace-etcd that a line runs; empty if it runs none."""
    found = OURS.search(line)
    return found[1] if found else ""


def sentences(output):
    return "\n".join(
        line for line in output.splitlines() if not COMMAND.match(line) and not TABLE.match(line)
    )


def next_step(diagnosis):
    """All that follows `Next:`."""
    return "".join(re.split(r"^Next:", diagnosis, maxsplit=1, flags=re.MULTILINE)[1:]).strip(" ")


def ending(output):
    """What a run has printed from its last line of progress on, without the warnings of its plan."""
    lines = output.splitlines()
    last = max((number for number, line in enumerate(lines) if PROGRESS.match(line)), default=0)
    return re.sub(r"^warn .*(\n +.*)*", "", "\n".join(lines[last:]), flags=re.MULTILINE)


def to_paste(text, truth):
    """The commands of a text, in order. Where only a person can choose, the truth chooses."""
    lines = [found[1] for found in map(COMMAND.fullmatch, text.splitlines()) if found]
    lines = [line for line in lines if not NEEDS_A_PERSON.search(line) and not ABOUT_KEPT_DATA.search(line)]
    lines = [line for line in lines if subcommand(line) != "diagnose"]  # the next round begins with it
    answers = {subcommand(line): line for line in reversed(lines) if subcommand(line) in ANSWERS}
    retries = [line for line in lines if "resolve retry" in line]
    lines = _with_right_source([line for line in lines if subcommand(line) not in ANSWERS], truth)
    if not truth.node_is_gone:
        return [*lines, *retries[:1]]
    if "confirm-node-down" in answers:
        return [re.sub(r" --reason.*|$", " --reason 'it is off'", answers["confirm-node-down"], count=1)]
    if moves := [line for line in lines if "--new-volume" in line] or MOVE.findall(text):
        return [*filter(None, [answers.get("abort")]), moves[0]]
    return [*(line for line in lines if " uncordon " not in line), *retries[:1]]


def _with_right_source(lines, truth):
    sources = {line: found[1] for line in lines if (found := SOURCE.search(line))}
    right = [line for line, pod in sources.items() if pod not in truth.spoilt] or list(sources)
    return (
        [line for line in dict.fromkeys(lines) if line not in sources or line == right[0]]
        if sources
        else lines
    )


def approved(line, stateful_set):
    """The line with the option that approves its plan."""
    option = {"start": "--yes", "recover": f"--confirm {stateful_set}"}.get(subcommand(line), "")
    is_needed = option and option.split()[0] not in line and "--dry-run" not in line
    return OURS.sub(lambda found: f"{found[0]} {option}", line, count=1) if is_needed else line
