"""The tables of docs/benchmarks.md, made of the files in `benchmarks/results` and of nothing else."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks.fleet import REAL, Fleets
from benchmarks.history import Histories
from benchmarks.models import RESULTS, Machine, Replacements, Span, Spread, Walk, spread
from benchmarks.node import DeadNode
from benchmarks.replacement import NAMES, WAYS
from benchmarks.requests import Asked, Requests
from benchmarks.startup import Startup

DOCUMENT = Path(__file__).parent.parent / "docs" / "benchmarks.md"
Row = Sequence[str]
LONG_SECONDS = 0.5
"""Shorter steps have no row of their own."""


def table(head: Row, rows: Sequence[Row]) -> str:
    """Markdown."""
    lines = [f"| {' | '.join(cells)} |" for cells in (head, *rows)]
    return "\n".join([lines[0], "|" + "---|" * len(head), *lines[1:]])


def replacement(result: Replacements) -> str:
    """The ways side by side, their ratios, and where the product's time goes."""
    ways = [way for way in WAYS if any(walk.way == way for walk in result.walks)]
    of = {way: [walk for walk in result.walks if walk.way == way] for way in ways}
    rows = [[name, *(_cell(of[way], figure) for way in ways)] for name, figure in FIGURES]
    where = (
        f"Kubernetes {result.kubernetes}, etcd {result.etcd}, {result.pod_management}, {result.replica} with"
        f" {result.fault}, database of {result.database_size / 10**6:.0f} MB; {_counts(of)}, interleaved:"
        " median (minimum-maximum)."
    )
    names = "\n".join(f"- ({way}) {NAMES[way]}" for way in ways)
    parts = [_place(result.machine), where, names, table(["", *(f"({way})" for way in ways)], rows)]
    if "c" in of:
        parts += [goals(result, of), waits(result, of["c"])]
    return "\n\n".join(parts)


def _counts(of: dict[str, list[Walk]]) -> str:
    """How many runs: of all alike, or of each."""
    if len({len(walks) for walks in of.values()}) == 1:
        runs = len(next(iter(of.values())))
        return f"{runs} run{'' if runs == 1 else 's'} of each"
    return "runs: " + ", ".join(f"({way}) {len(walks)}" for way, walks in of.items())


def _total(spans: Sequence[Span]) -> float:
    return sum(span.seconds for span in spans)


FIGURES: tuple[tuple[str, Callable[[Walk], float | None]], ...] = (
    ("total, s", lambda walk: walk.seconds),
    ("longest gap between acknowledged writes, s", lambda walk: walk.write_gap),
    ("writes that a survivor did not acknowledge", lambda walk: walk.failed_writes),
    ("acknowledged writes lost", lambda walk: walk.lost_writes),
    ("restarts of healthy members", lambda walk: walk.restarts),
    ("without PDB, s", lambda walk: None if walk.way == "e" else _total(walk.without_budget)),
    (
        "without fault tolerance, s",
        lambda walk: float("inf") if walk.never_tolerant else _total(walk.without_tolerance),
    ),
)


def _cell(walks: Sequence[Walk], figure: Callable[[Walk], float | None]) -> str:
    values = [value for value in map(figure, walks) if value is not None]
    if not values:
        return "-"
    if any(value == float("inf") for value in values):
        return f"never ended in {values.count(float('inf'))} of {len(values)}"
    return shown(spread(values))


def shown(found: Spread) -> str:
    """Median, and the range where there is one."""
    if found.minimum == found.maximum:
        return _number(found.median)
    return f"{_number(found.median)} ({_number(found.minimum)}-{_number(found.maximum)})"


def _number(value: float) -> str:
    if value == int(value):
        return f"{int(value)}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def _median(walks: Sequence[Walk], figure: Callable[[Walk], float]) -> float:
    return statistics.median(figure(walk) for walk in walks)


def unavoidable(result: Replacements, walk: Walk) -> dict[str, float]:
    """What this walk had to wait for: the world, the probes that the contract asks for, and Temporal's floor."""
    noop = statistics.median(result.noop_seconds)
    floor = noop * (walk.activities or 0)
    probes = sum(step.seconds for step in walk.steps if step.name == "watch_failed_member")
    return {
        "probes of the failed member before its eviction": max(0.0, probes - noop),
        **walk.waits,
        f"Temporal: {walk.activities} activities that do nothing": floor,
    }


def _execs(walk: Walk) -> int:
    return sum(number for what, number in walk.requests_by_verb.items() if what.startswith("exec"))


def goals(result: Replacements, of: dict[str, list[Walk]]) -> str:
    """What was aimed at, and what came out."""
    c = of["c"]
    waited = _median(c, lambda walk: sum(unavoidable(result, walk).values()))
    total = _median(c, lambda walk: walk.seconds)
    rows: list[Row] = []

    def row(what: str, at_most: float, value: float) -> None:
        rows.append([what, f"{at_most:g}", f"{value:.2f}", "yes" if value <= at_most else "**no**"])

    if "b" in of:
        row("(c) / (b), total", 0.3, total / _median(of["b"], lambda walk: walk.seconds))
        without = _median(of["b"], lambda walk: _total(walk.without_budget))
        row(
            "(c) / (b), without PDB",
            0.1,
            _median(c, lambda walk: _total(walk.without_budget)) / without if without else 0.0,
        )
    row("(c) / its own unavoidable waits", 1.2, total / waited)
    if "e" in of:
        gap = _median(of["e"], lambda walk: walk.write_gap)
        row("(c) / (e), longest write gap", 1.2, _median(c, lambda walk: walk.write_gap) / gap)
    if sizes := [walk.history_bytes for walk in c if walk.history_bytes]:
        row("(c), history, kB", 100, statistics.median(sizes) / 1000)
    if counted := [walk for walk in c if walk.requests]:
        row("(c), requests to the API server", 150, _median(counted, lambda walk: walk.requests or 0))
        row("(c), of them commands in pods", 40, _median(counted, _execs))
    row("(c), restarts of healthy members", 0, max(walk.restarts for walk in c))
    if "d" in of:
        row("(d), seconds without PDB", 0, max(_total(walk.without_budget) for walk in of["d"]))
    return table(["goal", "at most", "measured", "met"], rows)


def waits(result: Replacements, walks: Sequence[Walk]) -> str:
    """The unavoidable waits of (c), each measured."""
    found: dict[str, list[float]] = {}
    for walk in walks:
        for name, seconds in unavoidable(result, walk).items():
            found.setdefault(name, []).append(seconds)
    rows = [[name, shown(spread(seconds))] for name, seconds in found.items()]
    total = spread(sum(unavoidable(result, walk).values()) for walk in walks)
    rows.append(["together", shown(total)])
    if commands := [walk.command_seconds for walk in walks if walk.command_seconds]:
        rows.append(["not counted: other commands in pods", shown(spread(commands))])
    return table(["(c) has to wait for", "s"], rows)


def steps(result: Requests, walks: Sequence[Walk]) -> str:
    """The long steps in their order, and the others in one row: median time in (c), and requests."""
    seconds: dict[str, list[float]] = {}
    for step in (step for walk in walks if walk.way == "c" for step in walk.steps):
        seconds.setdefault(step.name, []).append(step.seconds)
    medians = {name: spread(found).median for name, found in seconds.items()}
    long = [one for one in result.steps if medians.get(one.step, 0) >= LONG_SECONDS]
    short = [one for one in result.steps if one not in long]

    def row(name: str, asked: Sequence[Asked]) -> Row:
        time = _number(sum(medians.get(one.step, 0) for one in asked))
        return [name, time, str(sum(one.total for one in asked)), str(sum(one.etcdctl for one in asked))]

    rows = [row(f"`{one.step}`", [one]) for one in long]
    rows += [row(f"{len(short)} shorter ones", short), row("together", result.steps)]
    return table(["step", "s", "requests", "of them `etcdctl`"], rows)


def fleet(result: Fleets, known: Machine) -> str:
    """The sizes, a row each."""
    rows = [
        [
            f"{one.size}, real etcd" if one.etcd == REAL else str(one.size),
            "-" if one.survey_seconds is None else _number(one.survey_seconds),
            ", ".join(f"{count} {name}" for name, count in one.outcomes.items()),
            f"{one.wall_seconds:.0f}",
            f"{60 * one.size / one.wall_seconds:.0f}",
            shown(one.seconds),
            f"{one.seconds.maximum / one.seconds.median:.2f}",
            f"{one.worker_cpu_seconds / one.size:.2f}",
            "-" if one.other_cpu_seconds is None else f"{one.other_cpu_seconds / one.size:.2f}",
            f"{one.worker_peak_mib:.0f}",
            f"{(one.worker_peak_mib - one.worker_idle_mib) / one.size:.2f}",
            f"{one.requests / one.size:.0f}",
            f"{one.temporal_share:.0%}",
            shown(one.without_budget),
        ]
        for one in result.fleets
    ]
    head = (
        *(
            "at once",
            "survey, s",
            "ended",
            "wall, s",
            "a minute",
            "each, s",
            "slowest / median",
            "worker CPU each, s",
            "other CPU each, s",
        ),
        *("peak, MiB", "MiB each", "requests each", "Temporal's share", "without PDB, s"),
    )
    settings = ", ".join(f"{name} {value:g}" for name, value in result.settings.items())
    return "\n\n".join([_place(result.machine, known), f"Settings: {settings}.", table(head, rows)])


def node(result: DeadNode, known: Machine) -> str:
    """What became of the members of a dead node."""
    ended = ", ".join(f"{count} {state}" for state, count in result.counts.items())
    rows = [
        ["user clusters", str(result.user_clusters)],
        ["ended", ended],
        ["from the approval until the last has ended, s", f"{result.wall_seconds:.0f}"],
        ["each replacement, s", shown(result.seconds)],
        ["acknowledged writes lost", str(result.lost_writes)],
    ]
    if result.failed_before is not None:
        listed = f"{result.failed_before}, {result.failed_after}"
        rows.append(["not healthy on the page `/etcd-clusters?failed=true`, before and after", listed])
    return "\n\n".join([_place(result.machine, known), table(["", ""], rows)])


def history(result: Histories) -> str:
    """The cases, a row each."""
    rows = [[one.case, str(one.bytes), str(one.events), str(one.heartbeats)] for one in result.sizes]
    measured = f"Measured at commit `{result.machine.commit}`."
    return "\n\n".join([measured, table(["", "bytes", "events", "heartbeats"], rows)])


def startup(result: Startup, known: Machine) -> str:
    """One row for each figure but the imports, which the file has."""
    rows = [
        ["`replace-etcd --help`, s", shown(result.help_seconds)],
        ["worker, from exec to its first poll, s", shown(result.first_poll_seconds)],
        ["idle worker, resident, MiB", shown(result.idle_mib)],
    ]
    return "\n\n".join([_place(result.machine, known), table(["", f"{result.help_seconds.runs} runs"], rows)])


def _place(found: Machine, known: Machine | None = None) -> str:
    """Where and when it was measured; the hardware only if it is not that of the known machine."""
    commit = f", commit `{found.commit}`" if found.commit else ""
    when = f"{found.measured_at:%Y-%m-%d %H:%M} UTC{commit}, load {found.load:g} before."
    return when if known and _hardware(known) == _hardware(found) else f"{_hardware(found)}; {when}"


def _hardware(found: Machine) -> str:
    return (
        f"{found.processor}, {found.cores} cores, {found.memory_gib:.0f} GiB, Linux {found.kernel}, Python"
        f" {found.python}, {found.temporal}"
    )


def blocks() -> dict[str, str]:
    """Every table for which there are results, by the name of their file."""
    found: dict[str, str] = {}
    main = Replacements.model_validate_json((RESULTS / "replacement.json").read_text())
    for file in sorted(RESULTS.glob("*.json")):
        text = file.read_text()
        match file.stem.partition("-")[0]:
            case "replacement":
                found[file.stem] = replacement(Replacements.model_validate_json(text))
            case "fleet":
                found[file.stem] = fleet(Fleets.model_validate_json(text), main.machine)
            case "node":
                found[file.stem] = node(DeadNode.model_validate_json(text), main.machine)
            case "requests":
                found[file.stem] = steps(Requests.model_validate_json(text), main.walks)
            case "history":
                found[file.stem] = history(Histories.model_validate_json(text))
            case "startup":
                found[file.stem] = startup(Startup.model_validate_json(text), main.machine)
    return found


def fill(document: str, made: dict[str, str]) -> str:
    """Put each table between its marks: `<!-- NAME -->` and `<!-- end -->`."""
    for name, text in made.items():
        before, begin, rest = document.partition(f"<!-- {name} -->\n")
        if begin:
            document = f"{before}{begin}{text}\n{rest[rest.index('<!-- end -->') :]}"
    return document


def write() -> Path:
    """Fill the document."""
    DOCUMENT.write_text(fill(DOCUMENT.read_text(), blocks()))
    return DOCUMENT
