"""Every remedy (`WayOut`) keeps its commands apart from its sentence, and a test runs those commands."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PRODUCT = ("replace_etcd", "activities", "workflows")
COMMAND = re.compile(
    r"\bkubectl (-|(annotate|apply|cordon|create|delete|describe|drain|edit|exec|get|label|logs|patch|rollout|scale|set"
    r"|taint|uncordon)\b)|\btemporal workflow \w+"
)
BUILDERS = (
    "replace_etcd/record/by_hand/",  # a script, which tests/e2e/test_by_hand.py runs
    "replace_etcd/cli/commands/demo/",  # these two show how to inspect a lab
    "replace_etcd/cli/commands/lab.py",
    "replace_etcd/models/advice_text.py",
    "replace_etcd/audit/history_import.py",  # about a file, and not about a cluster
)


@cache
def sources(*folders):
    paths = sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py"))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


def calls(node, *names):
    return [
        each
        for each in ast.walk(node)
        if isinstance(each, ast.Call) and getattr(each.func, "id", "") in names
    ]


def ways_out_with_commands(path, text):
    """Return the functions that build a `WayOut` with commands, named as in `tests.support.way_out`."""
    module = path.removeprefix("replace_etcd/").removesuffix(".py").replace("/", ".")
    return {
        f"{module}.{function.name}"
        for function in ast.walk(ast.parse(text))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        and any(keyword.arg == "commands" for call in calls(function, "WayOut") for keyword in call.keywords)
    }


def sentences_with_commands(text):
    """Return the string literals, except docstrings, in which a command follows other words."""
    nodes = list(ast.walk(ast.parse(text)))
    skipped = {id(each.value) for each in nodes if isinstance(each, ast.Expr)}
    skipped |= {id(part) for each in nodes if isinstance(each, ast.JoinedStr) for part in each.values}
    texts = [
        each.value
        if isinstance(each, ast.Constant)
        else "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in each.values)
        for each in nodes
        if isinstance(each, ast.Constant | ast.JoinedStr) and id(each) not in skipped
    ]
    return [
        each
        for each in texts
        if isinstance(each, str) and any(found.start() for found in COMMAND.finditer(each))
    ]


def built():
    found = [
        ways_out_with_commands(path, text) for path, text in sources(*PRODUCT).items() if "WayOut(" in text
    ]
    return set().union(*found) - {"models.advice_text.way_out_of"}


def carried_out():
    trees = [ast.parse(text) for text in sources("tests").values() if "tests.support.way_out" in text]
    names = [name for tree in trees for call in calls(tree, "carries_out") for name in call.args]
    names += [call.args[0] for tree in trees for call in calls(tree, "Row")]
    return {name.value for name in names}


def test_each_way_out_with_commands_is_carried_out_by_a_test():
    assert sorted(built() - carried_out()) == [], "add a Row or @carries_out: see tests/support/way_out.py"


def test_each_row_names_a_way_out_that_exists():
    assert sorted(carried_out() - built()) == []


def test_no_sentence_has_a_command_in_it():
    found = [
        f"{path}: {sentence}"
        for path, text in sources(*PRODUCT).items()
        if COMMAND.search(text) and not path.startswith(BUILDERS)
        for sentence in sentences_with_commands(text)
    ]
    assert found == [], "put the command into WayOut.commands"


def test_only_the_builders_change_a_stateful_set():
    """Only the command builders set `OnDelete` with each edit of the template."""
    change = re.compile(r"""\b(patch|edit|restart|undo)["',\s]+statefulset\b""")
    allowed = (*BUILDERS, "replace_etcd/kubernetes/kubectl_commands.py")
    assert [
        path
        for path, text in sources(*PRODUCT).items()
        if change.search(text) and not path.startswith(allowed)
    ] == []


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ('way_out = f"undo it: kubectl -n {namespace} rollout undo"', True),
        ('way_out = "look first (kubectl describe pod shows why)"', True),
        ('command = f"kubectl -n {namespace} exec {pod}"', False),
        ('"""Works as kubectl drain does."""', False),
    ],
)
def test_the_search_for_commands_in_sentences(source, is_found):
    assert bool(sentences_with_commands(source)) == is_found


def test_the_search_for_ways_out():
    source = "def a(): return WayOut(sentence='wait')\ndef b(): return WayOut(sentence='run', commands=[c])"
    assert ways_out_with_commands("replace_etcd/x/y.py", source) == {"x.y.b"}
