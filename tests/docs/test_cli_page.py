"""docs/cli.md has a section for every command, and its samples are what the commands print."""

import re

import pytest
import typer

from replace_etcd.cli import app
from tests.docs.samples import COMMANDS, PAGE, SAMPLE, capture, outdated_lines


def command_names(group, prefix=""):
    """Yield the full name of every command and subcommand."""
    if not hasattr(group, "list_commands"):
        return
    context = typer.Context(group)
    for name in group.list_commands(context):
        yield f"{prefix}{name}"
        yield from command_names(group.get_command(context, name), f"{prefix}{name} ")


def test_every_command_has_a_section():
    sections = re.findall(r"^#+ `([^`]+)`$", PAGE.read_text(), re.MULTILINE)
    assert sorted(sections) == sorted(command_names(typer.main.get_command(app)))


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
@pytest.mark.needs("namespaces")
async def test_the_samples_match_the_output_of_the_commands(tmp_path):
    samples = dict(SAMPLE.findall(PAGE.read_text()))
    assert samples.keys() == COMMANDS.keys()
    assert all(samples.values())
    outputs = await capture(tmp_path)
    plan = outputs["plan --user-cluster user-cluster-1"].splitlines()
    assert (len(plan) < 24, max(map(len, plan)) <= 80) == (True, True), "a plan is one screen"
    assert not re.findall(r".*(?:[\[{]'|\bNone\b).*", "".join(outputs.values())), "the notation of Python"
    outdated = {
        command: lines for command in samples if (lines := outdated_lines(samples[command], outputs[command]))
    }
    assert not outdated, "run: python -m tests.docs.samples\n" + "\n".join(map(outputs.get, outdated))


def test_the_comparison_ignores_times_and_ids_but_not_wording():
    sample = "  7.7 s  done  remove_member  0.95 s  member 33be82e64940c11b"
    assert outdated_lines(sample, "12.1 s  done  remove_member  1 min 3 s  member 7ff14a7a38d909fd") == []
    assert outdated_lines(sample, "7.7 s  done  remove_member  0.95 s  removed 33be82e64940c11b") == [sample]
