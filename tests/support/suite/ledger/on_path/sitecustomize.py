"""Makes a Python process note in the ledger which function has built which commands of a remedy.

Python imports this module at its start, because the tests put this folder on PYTHONPATH. The module imports nothing of
the product or of the tests, so that a program starts as it does for a user.
"""

import os
import sys
from importlib.machinery import PathFinder

MODULE = "replace_etcd.models.remedy"
OPEN = open
"""Temporal's sandbox replaces the built-in, and a workflow builds remedies, too."""


def trace(remedy, ledger):
    import json  # noqa: PLC0415

    construct = remedy.__init__

    def noted(self, **fields):
        construct(self, **fields)
        if self.commands:
            caller = sys._getframe(1)
            while caller.f_globals["__name__"] == MODULE or caller.f_code.co_name == "remedy_to_edit":
                caller = caller.f_back
            module = caller.f_globals["__name__"].removeprefix("replace_etcd.")
            with OPEN(ledger, "a") as file:
                file.write(json.dumps(["built", f"{module}.{caller.f_code.co_name}", self.commands]) + "\n")

    remedy.__init__ = noted


class Finder:
    """Traces `Remedy` as soon as its module has been executed."""

    def __init__(self, ledger):
        self._ledger = ledger

    def find_spec(self, name, path, _target=None):
        if name != MODULE or not (spec := PathFinder.find_spec(name, path)):
            return None
        execute = spec.loader.exec_module

        def execute_and_trace(module):
            execute(module)
            trace(module.Remedy, self._ledger)

        spec.loader.exec_module = execute_and_trace
        return spec


if __name__ == "sitecustomize" and os.access(os.environ.get("TEST_LEDGER", ""), os.W_OK):
    sys.meta_path.insert(0, Finder(os.environ["TEST_LEDGER"]))
