"""The commands that `lab up` suggests can be run as printed."""

import shlex
from pathlib import Path

import typer

from lab.layout import Layout
from lab.options import LabOptions
from lab.temporal_server import VERSION_CHECK
from replace_etcd.cli import app
from replace_etcd.cli.commands.lab import usage


def test_every_suggested_command_parses(tmp_path: Path) -> None:
    lines = [line.strip() for line in usage(Layout(tmp_path / "a lab"), LabOptions()).splitlines()]
    typed = [shlex.split(line)[1:] for line in lines if line.startswith("replace-etcd ")]
    assert {words[0] for words in typed} >= {"plan", "start", "lab"}
    for words in typed:
        parse(words)


def parse(words: list[str]) -> None:
    """Parse the arguments without running the command; raises the usage error that the user would see."""
    command, name = typer.main.get_command(app), words
    while hasattr(command, "commands"):
        command, name = command.commands[name[0]], name[1:]
    command.make_context(words[0], name)


def test_a_worker_serves_only_the_lab(tmp_path: Path) -> None:
    """The instructions override the terminal's previous Temporal, admin cluster and audit."""
    said = usage(Layout(tmp_path), LabOptions())
    assert f"export KUBECONFIG={tmp_path}/kubeconfig\n" in said
    assert f"export REPLACE_ETCD_AUDIT=sqlite:///{tmp_path}/lab-audit.db\n" in said
    assert "export TEMPORAL_ADDRESS=127.0.0.1:7233\n" in said
    assert "  replace-etcd worker\n" in said


def test_suggested_temporal_server_has_the_version_check_disabled(tmp_path: Path) -> None:
    said = usage(Layout(tmp_path), LabOptions())
    (command,) = [line for line in said.splitlines() if "temporal server" in line]
    assert f"--dynamic-config-value {VERSION_CHECK}=false" in command


def test_removing_the_lab_deletes_only_its_own_audit_database(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    theirs = tmp_path / "audit.db"
    for file in (theirs, layout.audit, tmp_path / f"{layout.audit.name}-wal"):
        file.touch()
    layout.remove()
    assert [*tmp_path.iterdir()] == [theirs]
