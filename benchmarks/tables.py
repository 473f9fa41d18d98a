"""Generates the figures of docs/benchmarks.md and the README from the files in `benchmarks/results`.

Each section states its command, its method and its commit. The result files have more than the sections show.
"""

from __future__ import annotations

import json
import statistics
from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

from benchmarks import drawing
from benchmarks.diagnose import Diagnoses
from benchmarks.fleet import REAL, Fleets
from benchmarks.history import Histories
from benchmarks.in_place import InPlace
from benchmarks.local import LocalMode
from benchmarks.models import RESULTS, Machine, Measurement, Replacements, Span, Spread, spread
from benchmarks.node import DeadNode
from benchmarks.recovery import Recoveries
from benchmarks.replacement import NAMES, WAYS
from benchmarks.startup import Startup

DOCUMENT = Path(__file__).parent.parent / "docs" / "benchmarks.md"
Row = Sequence[str]
CURRENT = timedelta(days=1)
"""A result that is this much older than the newest describes other code, and is left out."""
PICTURED = "replacement"
"""The result that the timeline shows."""


def table(head: Row, rows: Sequence[Row]) -> str:
    """Format a Markdown table."""
    lines = [f"| {' | '.join(cells)} |" for cells in (head, *rows)]
    return "\n".join([lines[0], "|" + "---|" * len(head), *lines[1:]])


def shown(found: Spread) -> str:
    """Format the median, followed by the range if the values differ."""
    if found.minimum == found.maximum:
        return _number(found.median)
    return f"{_number(found.median)} ({_number(found.minimum)}-{_number(found.maximum)})"


def _number(value: float) -> str:
    if value == int(value):
        return f"{int(value)}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def _runs(count: int) -> str:
    return "one run" if count == 1 else f"{count} runs"


def _database(size: str) -> str:
    return "an empty database" if size == "0" else f"a database of {size}"


def summary(result: InPlace) -> str:
    """Return the README's sentence about the time of a replacement."""
    times = ", and ".join(
        f"{each.command.median:.0f} s with {_database(size)}" for size, each in result.by_size.items()
    )
    return (
        f"A replacement takes {times}.\nThat is from the command to three Ready voters, on real kubelets that share"
        f" {result.machine.cores} cores, at commit `{result.machine.commit}`."
    )


def in_place(result: InPlace) -> list[str]:
    """Return the section about a replacement in place."""
    method = (
        "`make bench-in-place` times `kubectl replace-etcd start --yes` on real kubelets, from the command to three\n"
        "Ready voters. Beside it runs [a script](../benchmarks/in_place.sh) that checks nothing and cannot roll back.\n"
        "With data, the script also saves a snapshot, which it leaves on a survivor's volume."
    )
    rows = [
        [
            "empty" if size == "0" else size,
            shown(each.script),
            shown(each.command),
            f"{each.command.median / each.script.median:.2f}",
            str(each.command.runs),
        ]
        for size, each in result.by_size.items()
    ]
    head = ["database", "the script, s", "`start --yes`, s", "ratio", "runs"]
    return ["## A replacement in place", method, table(head, rows)]


def recoveries(result: Recoveries) -> list[str]:
    """Return the section about the time without service after a lost quorum."""
    method = (
        "`make bench-recovery` destroys two of three members, and measures the time until three members are healthy.\n"
        "`recover` is approved at once, and also opens and compares the databases.\n"
        "[The vendor's restore](../benchmarks/vendor_restore.sh) runs as a script, and is given its snapshot."
    )
    rows = [
        [name, shown(seconds), str(seconds.runs)]
        for name, seconds in (("the script", result.vendor_seconds), ("`recover`", result.recover_seconds))
    ]
    parts = ["## A recovery", method, table(["", "without service, s", "runs"], rows)]
    if sizes := list(result.worker_peak_mib):
        peaks = ", and ".join(f"{peak:.0f} MiB with {size}" for size, peak in result.worker_peak_mib.items())
        parts.append(f"The database has {sizes[-1]}. The worker's peak of memory is {peaks}.")
    return parts


def replacement(result: Replacements) -> list[str]:
    """Return the section that compares the runbook by hand with the workflow."""
    method = (
        "`make bench-replacement` replaces a member of GKE on-prem's etcd on simulated nodes, while a client writes.\n"
        "[A script](../benchmarks/runbook.sh) types the vendor's runbook without a pause; the completed runbook adds\n"
        '`member add` and the waits. "etcd only" has no Kubernetes. Fault tolerance ends with the removal,\n'
        f"and returns when three voters have started. The runs are interleaved. {_conditions(result)}."
    )
    by_way = {way: walks for way in WAYS if (walks := _of(result, way))}
    rows = [[name, *(_cell(walks, figure) for walks in by_way.values())] for name, figure in FIGURES.items()]
    rows.append(["runs", *(str(len(walks)) for walks in by_way.values())])
    picture = f"![One replacement by hand and by replace-etcd]({drawing.FILE.relative_to(DOCUMENT.parent)})"
    return ["## The runbook", method, table(["", *(NAMES[way] for way in by_way)], rows), picture]


def other_case(result: Replacements) -> str:
    """Return one sentence for a run of the same benchmark under other conditions."""
    totals = "; ".join(
        f"{NAMES[way]}, {_cell(walks, FIGURES[TOTAL])} s in {_runs(len(walks))}"
        for way in "bc"
        if (walks := _of(result, way))
    )
    sizes = [walk.history_bytes for walk in _of(result, "c") if walk.history_bytes]
    history = f" The history has {statistics.median(sizes) / 1000:.0f} kB." if sizes else ""
    return f"{_conditions(result)}: {totals}.{history}"


def _conditions(result: Replacements) -> str:
    return (
        f"Kubernetes {result.kubernetes}, etcd {result.etcd}, `{result.pod_management}`, `{result.replica}` with"
        f" `{result.fault}`, a database of {result.database_size / 10**6:.0f} MB"
    )


def _of(result: Replacements, way: str) -> list[Measurement]:
    return [walk for walk in result.walks if walk.way == way]


def _total(spans: Sequence[Span]) -> float:
    return sum(span.seconds for span in spans)


TOTAL = "total, s"
FIGURES: dict[str, Callable[[Measurement], float | None]] = {
    TOTAL: lambda walk: walk.seconds,
    "longest gap between acknowledged writes, s": lambda walk: walk.write_gap,
    "acknowledged writes lost": lambda walk: walk.lost_writes,
    "restarts of healthy members": lambda walk: walk.restarts,
    "without PodDisruptionBudget, s": lambda walk: None if walk.way == "e" else _total(walk.without_budget),
    "without fault tolerance, s": lambda walk: (
        float("inf") if walk.never_tolerant else _total(walk.without_tolerance)
    ),
}


def _cell(walks: Sequence[Measurement], figure: Callable[[Measurement], float | None]) -> str:
    values = [value for value in map(figure, walks) if value is not None]
    if not values:
        return "-"
    if any(value == float("inf") for value in values):
        return f"never regained in {values.count(float('inf'))} of {len(values)}"
    return shown(spread(values))


def diagnoses(result: Diagnoses) -> list[str]:
    """Return the section about the times of `diagnose`."""
    rows = [[case, shown(seconds), str(seconds.runs)] for case, seconds in result.seconds.items()]
    method = "`make bench-diagnose` times the command from the start of its process to its exit."
    return ["## A diagnosis", method, table(["", "s", "runs"], rows)]


def local_mode(result: LocalMode) -> list[str]:
    """Return the section about what local mode adds."""
    return [
        "## Local mode",
        "`make bench-local` times `start` on a model of a cluster, with an approval and a snapshot. It takes\n"
        f"{shown(result.shared_seconds)} s with a shared worker that already runs, and {shown(result.local_seconds)} s"
        f" in local mode with an empty state directory, in {_runs(result.added_seconds.runs)}.",
    ]


def fleet(result: Fleets) -> list[str]:
    """Return the section with one row for each size of a fleet."""
    settings = ", ".join(f"`{name}` {value:g}" for name, value in result.settings.items())
    method = (
        "`make bench-fleet` lets one worker replace a member of many etcd clusters at once.\n"
        "The API server is simulated, and etcd is a model unless the row says otherwise.\n"
        f"The settings are {settings}."
    )
    rows = [
        [
            f"{one.size}, real etcd" if one.etcd == REAL else str(one.size),
            ", ".join(f"{count} {name}" for name, count in one.outcomes.items()),
            f"{one.wall_seconds:.0f}",
            f"{one.worker_peak_mib:.0f}",
            f"{one.requests / one.size:.0f}",
        ]
        for one in result.fleets
    ]
    head = ("etcd clusters", "outcomes", "total, s", "worker's peak, MiB", "requests for each")
    return ["## A fleet", method, table(head, rows)]


def node(result: DeadNode) -> list[str]:
    """Return the section about a dead node."""
    ended = ", ".join(f"{count} {state}" for state, count in result.counts.items())
    return [
        "## A dead node",
        f"`make bench-node` turns off a node with local disks of {result.user_clusters} real etcd clusters, and\n"
        "replaces their members with one start. The worker is killed meanwhile. Two clusters lose their quorum,\n"
        f"and must be refused. After {result.wall_seconds:.0f} s the outcomes are {ended}.\n"
        f"The one cluster with a writing client has lost {result.lost_writes} acknowledged writes.",
    ]


def history(result: Histories) -> list[str]:
    """Return the section about the size of a history."""
    method = (
        "`make bench-history` runs the workflow with scripted steps. Heartbeats and retries add no events."
    )
    rows = [[one.case, str(one.bytes), str(one.events)] for one in result.sizes]
    return ["## The size of a history", method, table(["", "bytes", "events"], rows)]


def startup(result: Startup) -> list[str]:
    """Return the section about start-up times and memory."""
    return [
        "## Start-up",
        f"In {_runs(result.help_seconds.runs)} of `make bench-startup`, `replace-etcd --help` takes"
        f" {shown(result.help_seconds)} s. A worker polls after {shown(result.first_poll_seconds)} s,\nand has"
        f" {shown(result.idle_mib)} MiB while it is idle.",
    ]


SECTIONS: dict[str, tuple[Any, Callable[[Any], list[str]]]] = {
    "in-place": (InPlace, in_place),
    "recovery": (Recoveries, recoveries),
    "diagnose": (Diagnoses, diagnoses),
    "local": (LocalMode, local_mode),
    "fleet": (Fleets, fleet),
    "node": (DeadNode, node),
    "history": (Histories, history),
    "startup": (Startup, startup),
    PICTURED: (Replacements, replacement),
}
"""The model and the section of each result file, in the order of the page."""


def current(results: Path = RESULTS, within: timedelta = CURRENT) -> dict[str, str]:
    """Return the text of each current result, by its name. A result that names no commit is not current."""
    texts = {file.stem: file.read_text() for file in sorted(results.glob("*.json"))}
    stated = {name: json.loads(text).get("machine") for name, text in texts.items()}
    times = {
        name: Machine(**each).measured_at for name, each in stated.items() if each and each.get("commit")
    }
    return {name: texts[name] for name, time in times.items() if max(times.values()) - time <= within}


def blocks(results: dict[str, str]) -> dict[str, str]:
    """Return the generated texts, by the name of their marker in the documents."""
    parts: list[str] = []
    known = ""

    def source(found: Machine) -> str:
        nonlocal known
        hardware = (
            f"{found.processor}, {found.cores} cores, {found.memory_gib:.0f} GiB, Linux {found.kernel}, Python"
            f" {found.python}, {found.temporal}"
        )
        where, known = "the same machine" if hardware == known else hardware, hardware
        return (
            f"Measured at commit `{found.commit}`, with a load average of {found.load:g} before, on {where}."
        )

    for name, (model, section) in SECTIONS.items():
        if name in results:
            result = model.model_validate_json(results[name])
            parts += [*section(result), source(result.machine)]
    if others := [name for name in results if name.startswith(f"{PICTURED}-")]:
        parts += ["## The runbook in other cases", "These are runs of `make bench-replacement` with options."]
    for name in others:
        case = Replacements.model_validate_json(results[name])
        parts.append(f"`{name}`. {other_case(case)}\n{source(case.machine)}")

    headline = summary(InPlace.model_validate_json(results["in-place"])) if "in-place" in results else ""
    pointer = "[Benchmarks](docs/benchmarks.md) has the methods, the hardware and the other figures."
    return {"report": "\n\n".join(parts), "summary": f"{headline}\n{pointer}".lstrip()}


def fill(document: str, made: dict[str, str]) -> str:
    """Insert each text between its markers, `<!-- NAME -->` and `<!-- end -->`."""
    for name, text in made.items():
        before, begin, rest = document.partition(f"<!-- {name} -->\n")
        if begin:
            document = f"{before}{begin}{text}\n{rest[rest.index('<!-- end -->') :]}"
    return document
