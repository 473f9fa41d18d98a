"""Generates the tables of docs/benchmarks.md and the README from the files in `benchmarks/results`."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks.diagnose import Diagnoses
from benchmarks.fleet import REAL, Fleets
from benchmarks.history import Histories
from benchmarks.in_place import InPlace
from benchmarks.local import LocalMode
from benchmarks.models import RESULTS, Machine, Measurement, Replacements, Span, Spread, spread
from benchmarks.node import DeadNode
from benchmarks.recovery import Recoveries
from benchmarks.replacement import NAMES, WAYS
from benchmarks.requests import Requests, StepRequests
from benchmarks.startup import Startup

DOCUMENT = Path(__file__).parent.parent / "docs" / "benchmarks.md"
Row = Sequence[str]
LONG_SECONDS = 0.5
"""Shorter steps share one row."""
COMPARED = "bc"
"""The ways in the headline figures: the completed runbook, and replace-etcd."""
HEADLINE = ("total, s", "longest gap between acknowledged writes, s", "without PodDisruptionBudget, s")
RESTARTS = "restarts of healthy members"


def table(head: Row, rows: Sequence[Row]) -> str:
    """Format a Markdown table."""
    lines = [f"| {' | '.join(cells)} |" for cells in (head, *rows)]
    return "\n".join([lines[0], "|" + "---|" * len(head), *lines[1:]])


def replacement(result: Replacements) -> str:
    """Return the table that compares the ways of replacing a member, with the conditions of the measurement."""
    by_way = {way: walks for way in WAYS if (walks := _of(result, way))}
    rows = [[name, *(_cell(walks, figure) for walks in by_way.values())] for name, figure in FIGURES]
    rows.append(["runs", *(str(len(walks)) for walks in by_way.values())])
    conditions = (
        f"Kubernetes {result.kubernetes}, etcd {result.etcd}, {result.pod_management}, {result.replica} with"
        f" {result.fault}, database of {result.database_size / 10**6:.0f} MB. The runs are interleaved;"
        " each cell is the median (minimum-maximum)."
    )
    return "\n\n".join(
        [table(["", *(NAMES[way] for way in by_way)], rows), conditions, _place(result.machine)]
    )


def summary(result: Replacements) -> str:
    """Return the headline figures: the completed runbook beside replace-etcd."""
    figures = dict(FIGURES)
    rows = [
        [name, *(_median(result, way, figures[name]) for way in COMPARED)] for name in (*HEADLINE, RESTARTS)
    ]
    head = ["", "by hand, with the omitted steps", NAMES["c"]]
    machine = result.machine
    source = f"Median of {len(_of(result, 'c'))} runs on {machine.cores} cores, at commit `{machine.commit}`."
    return "\n\n".join([table(head, rows), source])


def other_cases(results: dict[str, Replacements]) -> str:
    """Return the headline figures of each result that has both the completed runbook and replace-etcd."""
    figures = dict(FIGURES)
    rows = [
        [
            f"`{name}`",
            NAMES[way],
            *(_median(result, way, figures[figure]) for figure in HEADLINE),
            str(len(_of(result, way))),
            f"`{result.machine.commit}`",
        ]
        for name, result in results.items()
        if all(_of(result, way) for way in COMPARED)
        for way in COMPARED
    ]
    return table(["case", "replaced by", *HEADLINE, "runs", "commit"], rows)


def real_histories(results: dict[str, Replacements]) -> str:
    """Return the size of a real replacement's history, without and with compression."""
    rows = [
        [label, f"{statistics.median(sizes) / 1000:.0f}", f"`{results[name].machine.commit}`"]
        for name, label in (("replacement", "default"), ("replacement-compressed", "compressed"))
        if name in results
        if (sizes := [walk.history_bytes for walk in _of(results[name], "c") if walk.history_bytes])
    ]
    return table(["history of a real replacement", "kB", "commit"], rows)


def _of(result: Replacements, way: str) -> list[Measurement]:
    return [walk for walk in result.walks if walk.way == way]


def _total(spans: Sequence[Span]) -> float:
    return sum(span.seconds for span in spans)


FIGURES: tuple[tuple[str, Callable[[Measurement], float | None]], ...] = (
    ("total, s", lambda walk: walk.seconds),
    ("longest gap between acknowledged writes, s", lambda walk: walk.write_gap),
    ("writes that a survivor did not acknowledge", lambda walk: walk.failed_writes),
    ("acknowledged writes lost", lambda walk: walk.lost_writes),
    ("restarts of healthy members", lambda walk: walk.restarts),
    ("without PodDisruptionBudget, s", lambda walk: None if walk.way == "e" else _total(walk.without_budget)),
    (
        "without fault tolerance, s",
        lambda walk: float("inf") if walk.never_tolerant else _total(walk.without_tolerance),
    ),
)


def _cell(walks: Sequence[Measurement], figure: Callable[[Measurement], float | None]) -> str:
    values = [value for value in map(figure, walks) if value is not None]
    if not values:
        return "-"
    if any(value == float("inf") for value in values):
        return f"never regained in {values.count(float('inf'))} of {len(values)}"
    return shown(spread(values))


def shown(found: Spread) -> str:
    """Format the median, followed by the range if the values differ."""
    if found.minimum == found.maximum:
        return _number(found.median)
    return f"{_number(found.median)} ({_number(found.minimum)}-{_number(found.maximum)})"


def _number(value: float) -> str:
    if value == int(value):
        return f"{int(value)}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def _median(result: Replacements, way: str, figure: Callable[[Measurement], float | None]) -> str:
    return _number(spread(value for value in map(figure, _of(result, way)) if value is not None).median)


def unavoidable(result: Replacements, walk: Measurement) -> dict[str, float]:
    """Return the waits that this run could not avoid: for Kubernetes and etcd, required probes, and Temporal."""
    noop = statistics.median(result.noop_seconds)
    floor = noop * (walk.activities or 0)
    probes = sum(step.seconds for step in walk.steps if step.name == "watch_failed_member")
    return {
        "probes of the failed member before its eviction": max(0.0, probes - noop),
        **walk.waits,
        f"Temporal: {walk.activities} activities that do nothing": floor,
    }


def waits(result: Replacements, walks: Sequence[Measurement]) -> str:
    """Return the table of replace-etcd's unavoidable waits."""
    found: dict[str, list[float]] = {}
    for walk in walks:
        for name, seconds in unavoidable(result, walk).items():
            found.setdefault(name, []).append(seconds)
    rows = [[name, shown(spread(seconds))] for name, seconds in found.items()]
    total = spread(sum(unavoidable(result, walk).values()) for walk in walks)
    rows.append(["total", shown(total)])
    if commands := [walk.command_seconds for walk in walks if walk.command_seconds]:
        rows.append(["not in the total: other commands in pods", shown(spread(commands))])
    return table(["replace-etcd has to wait for", "s"], rows)


def steps(result: Requests, walks: Sequence[Measurement]) -> str:
    """Return the median time and the requests of each long step, and of all shorter steps together."""
    seconds: dict[str, list[float]] = {}
    for step in (step for walk in walks if walk.way == "c" for step in walk.steps):
        seconds.setdefault(step.name, []).append(step.seconds)
    medians = {name: spread(found).median for name, found in seconds.items()}
    long = [one for one in result.steps if medians.get(one.step, 0) >= LONG_SECONDS]
    short = [one for one in result.steps if one not in long]

    def row(name: str, asked: Sequence[StepRequests]) -> Row:
        time = _number(sum(medians.get(one.step, 0) for one in asked))
        return [name, time, str(sum(one.total for one in asked)), str(sum(one.etcdctl for one in asked))]

    rows = [row(f"`{one.step}`", [one]) for one in long]
    rows += [row(f"{len(short)} shorter steps", short), row("total", result.steps)]
    return table(["step", "s", "requests", "of which `etcdctl`"], rows)


def fleet(result: Fleets, known: Machine) -> str:
    """Return a table with one row for each fleet size."""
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
        "user clusters",
        "survey, s",
        "outcomes",
        "total, s",
        "replacements a minute",
        "each replacement, s",
        "slowest / median",
        "worker CPU for each, s",
        "other CPU for each, s",
        "worker's peak, MiB",
        "MiB for each",
        "requests for each",
        "time outside activities",
        "without PDB, s",
    )
    settings = ", ".join(f"{name} {value:g}" for name, value in result.settings.items())
    return "\n\n".join([table(head, rows), f"Settings: {settings}.", _place(result.machine, known)])


def node(result: DeadNode, known: Machine) -> str:
    """Return the table of the dead-node benchmark."""
    ended = ", ".join(f"{count} {state}" for state, count in result.counts.items())
    rows = [
        ["user clusters", str(result.user_clusters)],
        ["outcomes", ended],
        ["from the approval until the last replacement has ended, s", f"{result.wall_seconds:.0f}"],
        ["each replacement, s", shown(result.seconds)],
        ["acknowledged writes lost", str(result.lost_writes)],
    ]
    if result.failed_before is not None:
        listed = f"{result.failed_before}, {result.failed_after}"
        rows.append(["not healthy on the page `/etcd-clusters?failed=true`, before and after", listed])
    return "\n\n".join([table(["", "result"], rows), _place(result.machine, known)])


def history(result: Histories) -> str:
    """Return a table with the history size of each scripted case."""
    rows = [[one.case, str(one.bytes), str(one.events), str(one.heartbeats)] for one in result.sizes]
    measured = f"Measured at commit `{result.machine.commit}`."
    return "\n\n".join([table(["scripted steps", "bytes", "events", "heartbeats"], rows), measured])


def startup(result: Startup, known: Machine) -> str:
    """Return the table of start-up times and memory. Import times are only in the results file."""
    rows = [
        ["`replace-etcd --help`, s", shown(result.help_seconds)],
        ["worker, from exec to its first poll, s", shown(result.first_poll_seconds)],
        ["idle worker, resident, MiB", shown(result.idle_mib)],
    ]
    return "\n\n".join([table(["", f"{result.help_seconds.runs} runs"], rows), _place(result.machine, known)])


def diagnoses(result: Diagnoses, known: Machine) -> str:
    """Return the table of the times of `diagnose`."""
    rows = [[case, shown(seconds), str(seconds.runs)] for case, seconds in result.seconds.items()]
    return "\n\n".join([table(["", "whole command, s", "runs"], rows), _place(result.machine, known)])


def local_mode(result: LocalMode, known: Machine) -> str:
    """Return the table of what local mode adds."""
    rows = [
        ["with a shared worker that already runs", shown(result.shared_seconds)],
        ["in local mode", shown(result.local_seconds)],
        ["added", shown(result.added_seconds)],
    ]
    heading = ["", f"whole command, s ({result.added_seconds.runs} runs)"]
    return "\n\n".join([table(heading, rows), _place(result.machine, known)])


def recoveries(result: Recoveries, known: Machine) -> str:
    """Return the table of the time without service after a lost quorum."""
    ratio = result.recover_seconds.median / result.vendor_seconds.median
    rows = [
        ["the vendor's restore, as a script", shown(result.vendor_seconds), "1"],
        ["`recover`", shown(result.recover_seconds), f"{ratio:.2f}"],
    ]
    heading = ["", f"without service, s ({result.recover_seconds.runs} runs)", "ratio"]
    peaks = ", ".join(f"{peak:.0f} MiB with {size}" for size, peak in result.worker_peak_mib.items())
    memory = f"The worker's peak of memory: {peaks} in the database."
    return "\n\n".join([table(heading, rows), memory, _place(result.machine, known)])


def in_place(result: InPlace, known: Machine) -> str:
    """Return the table of the seconds that a replacement in place takes."""
    rows = [
        [size, shown(each.script), shown(each.command), f"{each.command.median / each.script.median:.2f}"]
        for size, each in result.by_size.items()
    ]
    heading = ["database", "the script, s", "`start --yes`, s", "ratio"]
    return "\n\n".join([table(heading, rows), _place(result.machine, known)])


def _place(found: Machine, known: Machine | None = None) -> str:
    """Describe when and where a result was measured. The hardware is omitted if it equals that of `known`."""
    commit = f", commit `{found.commit}`" if found.commit else ""
    when = (
        f"{found.measured_at:%Y-%m-%d %H:%M} UTC{commit}, load average {found.load:g} before the first run."
    )
    return when if known and _hardware(known) == _hardware(found) else f"{_hardware(found)}; {when}"


def _hardware(found: Machine) -> str:
    return (
        f"{found.processor}, {found.cores} cores, {found.memory_gib:.0f} GiB, Linux {found.kernel}, Python"
        f" {found.python}, {found.temporal}"
    )


def blocks() -> dict[str, str]:
    """Return every generated table, by the name of its marker in the documents."""
    found: dict[str, str] = {}
    cases = {
        file.stem: Replacements.model_validate_json(file.read_text())
        for file in sorted(RESULTS.glob("replacement*.json"))
    }
    main = cases["replacement"]
    found["summary"] = summary(main)
    found["replacement"] = replacement(main)
    found["waits"] = waits(main, _of(main, "c"))
    found["other-cases"] = other_cases({name: case for name, case in cases.items() if case is not main})
    found["real-histories"] = real_histories(cases)
    for file in sorted(RESULTS.glob("*.json")):
        text = file.read_text()
        match file.stem.partition("-")[0]:
            case "fleet":
                found[file.stem] = fleet(Fleets.model_validate_json(text), main.machine)
            case "node":
                found[file.stem] = node(DeadNode.model_validate_json(text), main.machine)
            case "requests":
                found[file.stem] = steps(Requests.model_validate_json(text), main.walks)
            case "recovery":
                found[file.stem] = recoveries(Recoveries.model_validate_json(text), main.machine)
            case "in":  # in-place
                found[file.stem] = in_place(InPlace.model_validate_json(text), main.machine)
            case "history":
                found[file.stem] = history(Histories.model_validate_json(text))
            case "diagnose":
                found[file.stem] = diagnoses(Diagnoses.model_validate_json(text), main.machine)
            case "local":
                found[file.stem] = local_mode(LocalMode.model_validate_json(text), main.machine)
            case "startup":
                found[file.stem] = startup(Startup.model_validate_json(text), main.machine)
    return found


def fill(document: str, made: dict[str, str]) -> str:
    """Insert each table between its markers, `<!-- NAME -->` and `<!-- end -->`."""
    for name, text in made.items():
        before, begin, rest = document.partition(f"<!-- {name} -->\n")
        if begin:
            document = f"{before}{begin}{text}\n{rest[rest.index('<!-- end -->') :]}"
    return document
