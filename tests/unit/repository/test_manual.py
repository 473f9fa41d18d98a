"""The manual stays short, and its commands exist. test_contract.py checks its links and its tables."""

import re
import shlex

import pytest
import typer

from replace_etcd.cli import invocation
from replace_etcd.cli.app import app, kubectl_app
from tests.support.repository.documents import CODE_BLOCK, MANUAL, ROOT, page, quoted, rows, section
from tests.support.suite.shards import SHARDS

README = (ROOT / "README.md").read_text()
COMMAND = re.compile(r"^(?:\$ |\w+=\S+ +)*(kubectl )?replace-etcd (.*)", re.MULTILINE)


def commands():
    blocks = [block for path in MANUAL for block in CODE_BLOCK.findall(path.read_text())]
    return sorted({found for block in blocks for found in COMMAND.findall(block.replace("\\\n", ""))})


def test_the_manual_has_at_most_17_pages():
    assert len(MANUAL) <= 17


def test_the_readme_lists_every_page():
    listed = re.findall(r"\(docs/([\w-]+\.md)\)", section(README, "The manual"))
    assert sorted(listed) == [path.name for path in MANUAL[1:]]


def test_the_readme_lists_every_command():
    group = typer.main.get_command(app)
    listed = [name for row in rows(section(README, "Commands")) for name in quoted(row[1])]
    assert sorted(listed) == sorted(group.list_commands(typer.Context(group)))


def test_every_shard_is_described():
    table = rows(section(page("reliability"), "The shards"))
    assert [int(number) for row in table for number in row[0].split(",")] == list(SHARDS)


@pytest.mark.parametrize("path", MANUAL, ids=lambda path: path.name)
def test_the_vendors_words_are_used_only_about_gke(path):
    sections = re.split(r"^(?=#+ )", path.read_text(), flags=re.MULTILINE)
    words = re.compile(r"user\s+cluster|admin\s+cluster|kubeception", re.IGNORECASE)
    assert [text for text in sections if words.search(text) and "GKE on-prem" not in text] == []


@pytest.mark.parametrize(("plugin", "line"), commands())
def test_the_command_line_accepts_each_command(plugin, line, request):
    request.addfinalizer(lambda: invocation.begin(invocation.PROGRAM, []))
    words = shlex.split(line.replace("NAMESPACE", "milvus"), comments=True)
    invocation.begin(f"{plugin}{invocation.PROGRAM}", words)
    command = typer.main.get_command(kubectl_app if plugin else app)
    while words and hasattr(command, "get_command"):
        command = command.get_command(typer.Context(command), words.pop(0))
        assert command is not None
    command.make_context("replace-etcd", words)  # raises for an unknown option or a missing argument
