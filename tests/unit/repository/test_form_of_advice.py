"""The words of every remedy in the source have the form of advice, also those that no recorded incident shows."""

import ast

import pytest

from tests.support.remedies.form import faults_of_action, faults_of_sentence
from tests.support.repository.sources import PRODUCT, sources

ACTION_AT = {
    "Remedy.of": 0,
    "advise": 0,
    "then": 0,
    "remedy_to_edit": 0,
    "Check.refuse": 2,
    "Check.warn": 2,
    "Check.needless": 2,
    "Check.require": 3,
}
"""For each function that takes an action, the position of that argument."""
TAKE_SENTENCES = ("because", "otherwise")
VALUE = "X"


def wordings(node, assigned, depth=3):
    """Return the texts that an expression can have. A value that only the run knows counts as one word."""
    match node:
        case ast.Constant(value=str(text)):
            return [text]
        case ast.FormattedValue(value=ast.Name(id=name) as value) if name.isupper():
            return wordings(value, assigned, depth)
        case ast.JoinedStr(values=parts) | ast.List(elts=parts):
            return ["".join(max(wordings(part, assigned, depth), key=len) for part in parts)]
        case ast.IfExp(body=one, orelse=other):
            return [*wordings(one, assigned, depth), *wordings(other, assigned, depth)]
        case ast.Name(id=name) if name in assigned and depth:
            return [text for value in assigned[name] for text in wordings(value, assigned, depth - 1)]
    return [VALUE]


def assignments(nodes):
    assigned = {}
    for node in nodes:
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name):
            assigned.setdefault(node.targets[0].id, []).append(node.value)
    return assigned


def faults_of_call(call, assigned):
    called = ast.unparse(call.func)
    name = called if called in ACTION_AT else called.rpartition(".")[2]
    named = {keyword.arg: keyword.value for keyword in call.keywords}
    actions, sentences = [], call.args if name in TAKE_SENTENCES else []
    if name in ACTION_AT:
        actions = [*call.args[ACTION_AT[name] :][:1], named.get("while_held"), named.get("remedy")]
        sentences = [named.get("why")]
    for nodes, judge in ((actions, faults_of_action), (sentences, faults_of_sentence)):
        yield from (fault for node in nodes for text in wordings(node, assigned) for fault in judge(text))


def faults_in(text):
    module = ast.parse(text)
    constants = assignments(module.body)
    for statement in module.body:
        for scope in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
            assigned = constants | assignments(ast.walk(scope))
            for call in (node for node in ast.walk(scope) if isinstance(node, ast.Call)):
                yield from (f"{call.lineno}: {fault}" for fault in faults_of_call(call, assigned))


def test_every_remedy_has_the_form_of_advice():
    found = [
        f"{path}:{fault}"
        for path, text in sources(*PRODUCT).items()
        if "Remedy" in text or "Check." in text or "remedy" in text
        for fault in faults_in(text)
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    ("source", "fault"),
    [
        ('Remedy.of("the node is cordoned")', "does not begin with its verb"),
        ('Remedy.of(f"uncordon {node}; the pod starts")', "joins sentences"),
        ('WORDS = "wait, then start again"\nCheck.refuse("a", "b", WORDS)', "second action"),
        (f'remedy.then("{"wait " * 21}")', "more than 20 words"),
        ('remedy.because("the disk is full: it has 0 bytes")', "joins sentences"),
    ],
)
def test_judge_finds(source, fault):
    (found,) = faults_in(source)
    assert fault in found


def test_judge_accepts_plain_advice():
    assert not [*faults_in('Remedy.of(f"uncordon {node}", command, why="the node is cordoned").then("wait")')]
