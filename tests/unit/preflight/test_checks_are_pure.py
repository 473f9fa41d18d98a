"""A check is a synchronous function of frozen values: only `observation/` reads, and only a trial acts.

A contract of import-linter keeps the toolbox, the stages and the trials out of the checks' imports.
"""

import ast
import dataclasses
import importlib
import re
import tomllib
from pathlib import Path

from replace_etcd import preflight
from tests.support.suite.ledger import remedies

ROOT = Path(preflight.__file__).parent
SOURCES = {path.relative_to(ROOT).as_posix(): path.read_text() for path in ROOT.rglob("*.py")}
WITH_IO = ("attempt.py", "plan.py", "recheck.py", "stages/", "template.py", "trials/")
CHECKS = {name for name in SOURCES if not name.startswith((*WITH_IO, "__init__.py"))}


def modules_with(pattern):
    return {name for name, source in SOURCES.items() if re.search(pattern, source)}


def test_the_import_contract_covers_every_module_with_checks():
    contracts = tomllib.loads((remedies.ROOT / "pyproject.toml").read_text())["tool"]["importlinter"][
        "contracts"
    ]
    (contract,) = [each for each in contracts if each["name"].startswith("A check of the preflight")]
    covered = {module.rpartition(".")[2] for module in contract["source_modules"]}
    assert covered == {name.partition("/")[0].removesuffix(".py") for name in CHECKS}


def test_checks_have_no_coroutines_and_no_clients():
    assert (
        CHECKS & modules_with(r"\basync (def|with|for)\b|\b(Toolbox|AdminCluster|EtcdClient|Attempt)\b")
        == set()
    )


def test_only_trials_use_the_cluster():
    users = modules_with(r"tools\.cluster|\bAdminCluster\b")
    assert {name for name in users if not name.startswith("trials/")} == {
        "recheck.py"
    }  # a dry run of the new pod


def test_trials_read_nothing_but_the_events_of_their_own_pod():
    reads = r"cluster\.(get\(|find\((?!EVENT)|permitted\(|rules\(|version\(|read_log\()"
    assert modules_with(reads) == set()


def test_nothing_collects_verdicts_and_every_value_is_frozen():
    assert modules_with(r"\bFindings\b") == set()
    for name, source in SOURCES.items():
        module = importlib.import_module(f"{preflight.__name__}.{name.removesuffix('.py').replace('/', '.')}")
        for node in ast.parse(source).body:
            if isinstance(node, ast.ClassDef) and not issubclass(
                kind := getattr(module, node.name), tuple | str
            ):
                assert dataclasses.is_dataclass(kind), kind
                assert kind.__dataclass_params__.frozen, kind


def test_only_the_choice_knows_the_procedures():
    assert modules_with(r"\.in_place\b|isinstance\(\w+, Planned|procedure\.(model\.)?name") == {
        "procedures/choice.py"
    }
