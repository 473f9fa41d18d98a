"""The parts of `make mutants` that need no mutmut."""

from pathlib import Path

import pytest

from tests.unit.mutation.decisions import DECISIONS
from tests.unit.mutation.mutants import Mutant, functions_of, problems_of, source_of


def share(count, *, parts=2):
    return count // parts


def mutant_with(old, new):
    return Mutant(share, source_of(share).replace(old, new))


@pytest.mark.parametrize(("old", "new", "result"), [("//", "*", 12), ("=2", "=3", 2)])
def test_mutant_replaces_the_function_only_while_it_is_applied(old, new, result):
    with mutant_with(old, new).applied():
        assert share(6) == result
    assert share(6) == 3


CHANGE = "share: return count * parts"


@pytest.mark.parametrize(
    ("survivors", "entries", "problems"),
    [
        (1, 1, []),
        (1, 0, [f"survives: {CHANGE}"]),
        (2, 1, [f"survives: {CHANGE}"]),
        (0, 1, [f"is listed as equivalent, but is no survivor: {CHANGE}"]),
    ],
)
def test_each_survivor_needs_an_entry_of_its_own(survivors, entries, problems):
    assert problems_of([mutant_with("//", "*")] * survivors, [CHANGE] * entries) == problems


def test_methods_and_properties_are_mutated_but_no_imported_function():
    names = {function.__name__ for function in functions_of("etcd.histories", "*")}
    assert names >= {"compare", "has_more", "is_one_history"}
    assert names.isdisjoint({"gather", "agrees_with", "__eq__"})


@pytest.mark.parametrize("decision", DECISIONS.values(), ids=DECISIONS)
def test_each_decision_has_its_functions_and_its_tests(decision):
    assert all(functions_of(module, pattern) for module, pattern in decision.functions.items())
    assert all((Path(__file__).parents[1] / file).is_file() for file in decision.tests)
