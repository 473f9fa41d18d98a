"""Selects the tests of the wanted tiers (`tiers.py`) whose needs (`needs.py`) this machine meets.

Tests run in parallel, since most of them wait. The tests of one file stay together, because they share fixtures. Each
end-to-end test is scheduled separately, unless it is in a class that shares a lab. Those that use their worker's lab
(`kept_lab.py`) follow each other. The tests on real nodes run in sequence on one lab. Tests on a real control plane run
in two serial groups, because a control plane uses CPU time even when idle.
"""

import os
import re
import shlex
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from xdist.scheduler import LoadScopeScheduling

from lab.binaries import fallbacks
from replace_etcd.runtime.programs import Program, ProgramUnavailable, installed
from tests.support.audit import postgres
from tests.support.audit.own_audit import AUDIT
from tests.support.backends import kept_lab
from tests.support.suite import durations, hangs, loopback
from tests.support.suite.command_server import PYTHON, program
from tests.support.suite.frugal import FRUGAL
from tests.support.suite.ledger import plugin as ledger
from tests.support.suite.needs import NEEDS
from tests.support.suite.shards import shard_of
from tests.support.suite.tiers import SELECTED, SHARD, TIERS, tier_of
from tests.support.temporal.servers import server

__all__ = ["server"]

pytest.register_assert_rewrite("tests.support.product")

ON_A_REAL_CONTROL_PLANE = re.compile(r"\[(.*-)?real(-.*)?\]")
ON_REAL_NODES = "tests/nodes/"
END_TO_END = {"e2e", "attacks", "disturbances"}
TAKE_MINUTES = tuple(
    f"tests/{name}"
    for name in (
        "lab/matrix/recovery/test_pairs",
        "lab/activities/test_recovery_guards",
        "lab/matrix/test_with_model",
    )
)
UNIT = "tests/unit/"
LEFT_OUT: pytest.StashKey[Counter[str]] = pytest.StashKey()
SUMMARY_LINES: pytest.StashKey[list[str]] = pytest.StashKey()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(ledger.REQUIRE, action="store_true", help="fail unless every changing step was executed")
    parser.addoption(durations.OPTION, action="store_true", help="print where the time went")


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker, and keep tests from writing to the audit store of whoever runs them."""
    os.environ[AUDIT] = ""
    os.umask(
        0o022
    )  # a worker of pytest starts as our commands do, with their mask; other users read a test's files
    if not hasattr(config, "workerinput"):  # pytest's workers inherit it
        ledger.begin(config)
        os.environ.update(FRUGAL)
        state = TemporaryDirectory(prefix="state-", ignore_cleanup_errors=True)
        config.add_cleanup(state.cleanup)
        os.environ["XDG_STATE_HOME"] = state.name  # for processes that get none of our settings
        with suppress(ProgramUnavailable):  # then the system's Helm is used, or its tests are left out
            os.environ["PATH"] = f"{installed(Program.HELM)}{os.pathsep}{os.environ['PATH']}"
        config.option.tx = [f"popen//python={shlex.join(program(PYTHON))}" for _ in config.option.tx]
    config.addinivalue_line("markers", f"needs(*names): what the test needs, of {', '.join(NEEDS)}")
    config.addinivalue_line("markers", f"tier(name): when the test runs, of {', '.join(TIERS)}")
    config.addinivalue_line("markers", "server: starts etcd or PostgreSQL, so `make quick` leaves it out")
    config.stash[LEFT_OUT] = Counter()
    config.stash[SUMMARY_LINES] = []
    config.pluginmanager.register(loopback)
    config.pluginmanager.register(ledger)
    config.pluginmanager.register(kept_lab.KEEPER)
    config.pluginmanager.register(hangs)
    if config.getoption(durations.OPTION):
        config.pluginmanager.register(durations.Durations())


@pytest.fixture(scope="session")
def add_to_summary(pytestconfig: pytest.Config) -> Callable[[str], None]:
    """A function that adds a line to the summary of the test run."""
    return pytestconfig.stash[SUMMARY_LINES].append


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests of other tiers and those that cannot run on this machine, and put the slowest first."""
    present = {name: need.present() for name, need in NEEDS.items()}
    kept: list[pytest.Item] = []
    left_out: list[pytest.Item] = []
    for item in items:
        if tier_of(item) not in SELECTED or SHARD not in ("", str(shard_of(item.nodeid))):
            left_out.append(item)
            continue
        names = [name for mark in item.iter_markers("needs") for name in mark.args]
        missing = [name for name in names if not present[name]]
        (left_out if missing else kept).append(item)
        config.stash[LEFT_OUT].update(missing[:1])
    if left_out:
        config.hook.pytest_deselected(items=left_out)
    items[:] = sorted(kept, key=lambda item: (_duration_rank(item.nodeid), not kept_lab.is_marked(item)))


def _duration_rank(nodeid: str) -> int:
    """Sort key: tests that take minutes come first, so that no worker is left alone with one; unit tests come last."""
    if nodeid.startswith(TAKE_MINUTES[-1]):  # the longest by far
        return -1
    if ON_A_REAL_CONTROL_PLANE.search(nodeid) or nodeid.startswith((ON_REAL_NODES, *TAKE_MINUTES)):
        return 0
    if _is_end_to_end(nodeid):
        return 1
    return 3 if nodeid.startswith(UNIT) else 2


def _is_end_to_end(nodeid: str) -> bool:
    return bool(END_TO_END & set(Path(nodeid.partition("::")[0]).parts))


def _folder(scope: str) -> str:
    return scope.rpartition("/")[0]


class SideBySide(LoadScopeScheduling):
    """Groups the tests that one pytest worker runs in sequence.

    A worker stays with a folder until no file of it is left, because the files of a folder share fixtures.
    """

    def _split_scope(self, nodeid: str) -> str:
        if nodeid.startswith(ON_REAL_NODES):
            return "real nodes"
        if nodeid.startswith(TAKE_MINUTES):
            return nodeid.partition(".py")[0]
        if ON_A_REAL_CONTROL_PLANE.search(nodeid):
            return f"a real control plane, {'end to end' if _is_end_to_end(nodeid) else 'in parts'}"
        return "::".join(nodeid.split("::")[: 2 if _is_end_to_end(nodeid) else 1])

    def _assign_work_unit(self, node: Any) -> None:
        if next(iter(self.workqueue)).endswith(".py"):  # none is left that takes minutes
            folders = {other: _folder(next(reversed(work), "")) for other, work in self.assigned_work.items()}
            own = folders.pop(node, "")
            others = set(folders.values())
            chosen = min(self.workqueue, key=lambda scope: (_folder(scope) != own, _folder(scope) in others))
            self.workqueue.move_to_end(chosen, last=False)
        super()._assign_work_unit(node)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> SideBySide:
    """Use `SideBySide` as xdist's scheduler, in the order of collection instead of by the number of tests."""
    config.option.loadscopereorder = False
    return SideBySide(config, log)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Pass a worker's counts and summary lines to the controller, which collects no tests itself."""
    if hasattr(session.config, "workeroutput"):
        counts = session.config.stash[LEFT_OUT]
        session.config.workeroutput["left_out"] = dict(counts)
        session.config.workeroutput["summary_lines"] = session.config.stash[SUMMARY_LINES]


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Receive a worker's counts and summary lines. All workers collect the same tests, so their counts are equal."""
    config: pytest.Config = node.config  # of the controller: the worker's own is elsewhere
    counts: dict[str, int] | None = getattr(node, "workeroutput", {}).get("left_out")
    if counts is not None:
        config.stash[LEFT_OUT] = Counter(counts)
    config.stash[SUMMARY_LINES] += getattr(node, "workeroutput", {}).get("summary_lines", [])


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print the tests' summary lines, the fallbacks in use, and which tests were left out and why."""
    for line in (*config.stash[SUMMARY_LINES], *fallbacks(), *postgres.fallback()):
        terminalreporter.write_line(line)
    if counts := config.stash[LEFT_OUT]:
        reasons = "; ".join(f"{count} ({NEEDS[name].missing})" for name, count in sorted(counts.items()))
        terminalreporter.write_line(f"Left out for what this machine lacks: {reasons}.", yellow=True)
