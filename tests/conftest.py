"""Leaves out the tests whose needs (`@pytest.mark.needs("kubernetes")`) this machine does not meet, and says so.

Two needs are of time. `needs("minutes")` is for what CI runs and `make test` elsewhere does not: each shows on a whole
cluster what a cheaper test shows of a part, or is one more row of a table. `needs("time")` is for `make test-full`
alone: the other rows of a table of which CI plays one.

Tests run side by side, since most of them wait: those of one file together, as they share what is started for them;
each end-to-end test by itself, since it starts its own; and what runs on a real control plane in two rows, one after
the other in each, since a control plane takes a good part of a core even when it idles.
"""

from __future__ import annotations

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
from replace_etcd.programs import Program, ProgramUnavailable, installed
from tests.support import loopback, postgres
from tests.support.command_server import PYTHON, program
from tests.support.needs import NEEDS
from tests.support.own_audit import AUDIT
from tests.support.servers import server

__all__ = ["server"]

pytest.register_assert_rewrite("tests.support.product")

ON_A_REAL_CONTROL_PLANE = re.compile(r"\[(.*-)?real(-.*)?\]")
BY_THEMSELVES = {"e2e", "attacks"}
MATRIX = "robustness/test_quick_tier"
UNIT = "tests/unit/"
LEFT_OUT: pytest.StashKey[Counter[str]] = pytest.StashKey()
TOLD: pytest.StashKey[list[str]] = pytest.StashKey()


def pytest_configure(config: pytest.Config) -> None:
    """Announce the marker, since markers are strict; no test writes into the audit of whoever runs it."""
    os.environ[AUDIT] = ""
    if not hasattr(config, "workerinput"):  # pytest's workers inherit it
        state = TemporaryDirectory(prefix="state-", ignore_cleanup_errors=True)
        config.add_cleanup(state.cleanup)
        os.environ["XDG_STATE_HOME"] = state.name  # for processes that get none of our settings
        with suppress(ProgramUnavailable):  # then the system's Helm is used, or its tests are left out
            os.environ["PATH"] = f"{installed(Program.HELM)}{os.pathsep}{os.environ['PATH']}"
        config.option.tx = [f"popen//python={shlex.join(program(PYTHON))}" for _ in config.option.tx]
    config.addinivalue_line("markers", f"needs(*names): what the test needs, of {', '.join(NEEDS)}")
    config.stash[LEFT_OUT] = Counter()
    config.stash[TOLD] = []
    config.pluginmanager.register(loopback)


@pytest.fixture(scope="session")
def tell(pytestconfig: pytest.Config) -> Callable[[str], None]:
    """Say something in the closing lines."""
    return pytestconfig.stash[TOLD].append


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect what cannot run here."""
    present = {name: need.present() for name, need in NEEDS.items()}
    kept: list[pytest.Item] = []
    left_out: list[pytest.Item] = []
    for item in items:
        names = [name for mark in item.iter_markers("needs") for name in mark.args]
        missing = [name for name in names if not present[name]]
        (left_out if missing else kept).append(item)
        config.stash[LEFT_OUT].update(missing[:1])
    if left_out:
        config.hook.pytest_deselected(items=left_out)
    items[:] = sorted(kept, key=lambda item: _short(item.nodeid))


def _short(nodeid: str) -> int:
    """What takes minutes begins first, so that no worker is left alone with it at the end; what takes moments, last."""
    if ON_A_REAL_CONTROL_PLANE.search(nodeid) or MATRIX in nodeid:
        return 0
    if _by_itself(nodeid):
        return 1
    return 3 if nodeid.startswith(UNIT) else 2


def _by_itself(nodeid: str) -> bool:
    return bool(BY_THEMSELVES & set(Path(nodeid.partition("::")[0]).parts))


def _folder(scope: str) -> str:
    return scope.rpartition("/")[0]


class SideBySide(LoadScopeScheduling):
    """What is run by one worker, one after the other.

    A worker stays with a folder, whose files share what it has started for them, until none of them is left.
    """

    def _split_scope(self, nodeid: str) -> str:
        if ON_A_REAL_CONTROL_PLANE.search(nodeid):
            return f"a real control plane, {'end to end' if _by_itself(nodeid) else 'in parts'}"
        return nodeid if _by_itself(nodeid) else nodeid.partition("::")[0]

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
    """Instead of one of xdist's own distributions; in the order of the collection, not by the number of tests."""
    config.option.loadscopereorder = False
    return SideBySide(config, log)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """A worker tells the controller, which itself collects nothing."""
    if hasattr(session.config, "workeroutput"):
        counts = session.config.stash[LEFT_OUT]
        session.config.workeroutput["left_out"] = dict(counts)
        session.config.workeroutput["told"] = session.config.stash[TOLD]


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Every worker has collected the same: what one says holds for all."""
    config: pytest.Config = node.config  # of the controller: the worker's own is elsewhere
    said: dict[str, int] | None = getattr(node, "workeroutput", {}).get("left_out")
    if said is not None:
        config.stash[LEFT_OUT] = Counter(said)
    config.stash[TOLD] += getattr(node, "workeroutput", {}).get("told", [])


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Say what the tests have to say, which fallbacks are in use, and in one line what was left out and why."""
    for line in (*config.stash[TOLD], *fallbacks(), *postgres.fallback()):
        terminalreporter.write_line(line)
    if counts := config.stash[LEFT_OUT]:
        reasons = "; ".join(f"{count} ({NEEDS[name].missing})" for name, count in sorted(counts.items()))
        terminalreporter.write_line(f"Left out for what this machine lacks: {reasons}.", yellow=True)
