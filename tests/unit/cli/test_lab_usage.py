"""What `lab up` says to try can be typed as it stands."""

import shlex
from pathlib import Path

import typer

from lab.layout import Layout
from lab.options import LabOptions
from lab.temporal_server import VERSION_CHECK
from replace_etcd.cli import app
from replace_etcd.cli.commands.lab import usage


def test_every_command_is_one_of_ours_with_its_options(tmp_path: Path) -> None:
    lines = [line.strip() for line in usage(Layout(tmp_path / "a lab"), LabOptions()).splitlines()]
    typed = [shlex.split(line)[1:] for line in lines if line.startswith("replace-etcd ")]
    assert {words[0] for words in typed} >= {"plan", "start", "lab"}
    for words in typed:
        parse(words)


def parse(words: list[str]) -> None:
    """As the command line does before it runs a command; raises what it would print."""
    command, name = typer.main.get_command(app), words
    while hasattr(command, "commands"):
        command, name = command.commands[name[0]], name[1:]
    command.make_context(words[0], name)


def test_a_worker_serves_only_the_lab(tmp_path: Path) -> None:
    """Whatever Temporal, admin cluster and audit the terminal had before."""
    said = usage(Layout(tmp_path), LabOptions())
    assert f"export KUBECONFIG={tmp_path}/kubeconfig\n" in said
    assert f"export REPLACE_ETCD_AUDIT=sqlite:///{tmp_path}/lab-audit.db\n" in said
    assert "export TEMPORAL_ADDRESS=127.0.0.1:7233\n" in said
    assert "  python -m worker\n" in said


def test_its_temporal_asks_nobody_for_a_newer_release(tmp_path: Path) -> None:
    said = usage(Layout(tmp_path), LabOptions())
    (command,) = [line for line in said.splitlines() if "temporal server" in line]
    assert f"--dynamic-config-value {VERSION_CHECK}=false" in command


def test_nothing_is_left_of_a_worker_s_audit(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    theirs = tmp_path / "audit.db"
    for file in (theirs, layout.audit, tmp_path / f"{layout.audit.name}-wal"):
        file.touch()
    layout.remove()
    assert [*tmp_path.iterdir()] == [theirs]
