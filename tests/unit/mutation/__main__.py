"""Tests mutmut's mutants of each decision, and fails for a survivor that is not listed as equivalent.

`mutmut run` starts pytest again for each mutant, which takes far longer than a table does. The decisions have no state,
so one session of pytest tests all mutants here.
"""

import argparse
import inspect
import logging
import sys
import tomllib
import warnings
from pathlib import Path

import pytest
from _pytest.runner import runtestprotocol
from mutmut.mutation.file_mutation import create_mutations, deep_replace

from tests.unit.mutation.decisions import DECISIONS
from tests.unit.mutation.mutants import Mutant, functions_of, problems_of, source_of

UNIT = Path(__file__).parents[1]
EQUIVALENT = tomllib.loads((UNIT / "mutation/equivalent.toml").read_text())
PYTEST = ["-qq", "--noconftest", "--assert=plain", "--tb=no", "--capture=no", "--disable-plugin-autoload"]
PLUGINS = ["-pasyncio", "-ptimeout", "-pno:cacheprovider", "-pno:logging", "--override-ini=addopts="]


def mutants_of(function):
    module, mutations, *_ = create_mutations(function.__code__.co_filename, source_of(function))
    trees = [deep_replace(module, mutation.original_node, mutation.mutated_node) for mutation in mutations]
    return [Mutant(function, tree.code) for tree in trees]


def passes(test):
    return all(report.passed for report in runtestprotocol(test, log=False))


def code_run_by(test):
    """Return the IDs of the code objects that a test calls."""
    called = set()
    sys.settrace(lambda frame, *_: called.add(id(frame.f_code)))
    try:
        passes(test)
    finally:
        sys.settrace(None)
    return called


def is_killed(mutant, tests):
    """The test that kills a mutant moves to the front, because it is likely to kill the next mutant, too."""
    with mutant.applied():
        killer = next((test for test in tests if not passes(test)), None)
    if killer is None:
        return False
    if not passes(killer):
        pytest.exit(f"{killer.nodeid} fails without a mutant, after {mutant}", returncode=1)
    tests.sort(key=lambda test: test is not killer)
    return True


def mutate(name, collected):
    """Print the figures of one decision and its problems, and return those problems."""
    decision = DECISIONS[name]
    tests = [test for test in collected if test.path.relative_to(UNIT).as_posix() in decision.tests]
    tests = [test for test in tests if any(text in test.nodeid for text in decision.cases)]
    called = {test: code_run_by(test) for test in tests if passes(test)}
    made, survivors = 0, []
    for module, pattern in decision.functions.items():
        for function in functions_of(module, pattern):
            if decision.has_requests and inspect.iscoroutinefunction(function):
                continue
            callers = [test for test in called if id(function.__code__) in called[test]]
            if is_killed(Mutant(function, source_of(function)), callers[:1]):
                pytest.exit(f"a test fails with an unchanged copy of {function.__name__}", returncode=1)
            mutants = mutants_of(function)
            made += len(mutants)
            survivors += [mutant for mutant in mutants if not is_killed(mutant, callers)]
    equivalent = [change for entry in EQUIVALENT.get(name, []) for change in entry["mutants"]]
    problems = [f"fails without a mutant: {test.nodeid}" for test in tests if test not in called]
    problems += problems_of(survivors, equivalent)
    figures = f"{name}: {made} made, {made - len(survivors)} killed, {len(survivors)} left"
    print(figures, *problems, sep="\n  ", flush=True)
    return problems


class MutationLoop:
    """A plugin that takes the place of pytest's loop over the tests."""

    def __init__(self, names):
        self._names = names

    def pytest_runtestloop(self, session):
        for name in self._names:
            session.testsfailed += len(mutate(name, session.items))
        return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("decisions", nargs="*", help=f"of {', '.join(DECISIONS)}; by default all")
    names = parser.parse_args().decisions or [*DECISIONS]
    if unknown := set(names) - DECISIONS.keys():
        parser.error(f"no decision is called {unknown.pop()}; the decisions are {', '.join(DECISIONS)}")
    files = [str(UNIT / file) for name in names for file in DECISIONS[name].tests]
    # A failing property of Hypothesis would be shrunk, and stored for the next `make test`.
    tables = ["-k", "not is_hypothesis_test"]
    warnings.filterwarnings("ignore", "coroutine .* was never awaited")  # left by the mutants of a call
    logging.disable()  # asyncio would log each task that a mutant has broken
    return pytest.main([*PYTEST, *PLUGINS, *tables, *files], plugins=[MutationLoop(names)])


if __name__ == "__main__":
    sys.exit(main())
