"""Collects the list `CASES` of every file in the two folders, so that a new file needs no registration."""

from importlib import import_module
from pkgutil import iter_modules

from tests.unit.wiring.cases import activities, workflows


def cases_in(package):
    modules = [import_module(f"{package.__name__}.{each.name}") for each in iter_modules(package.__path__)]
    return [case for module in modules for case in module.CASES]


STEPS, RUNS = cases_in(activities), cases_in(workflows)
