"""No text from a cluster or from a person reaches the terminal as a control sequence."""

import io
import json
import logging
import re
from contextlib import closing

import pytest
from rich.table import Table
from rich.text import Text
from typer.testing import CliRunner

from replace_etcd.audit.store import AuditStore
from replace_etcd.cli import app
from replace_etcd.cli.console import new_console
from replace_etcd.models.audit import EventKind
from replace_etcd.runtime import logs
from replace_etcd.runtime.control_characters import escaped_json
from tests.support.audit.audit_store import Run
from tests.support.repository.documents import ROOT

TEXT = "mark\x1b[2J\x1b]0;title\x07\x9b1m\r\x08\x7f\u202e"


@pytest.mark.parametrize("command", ["show {run}", "show {text}", "list", "export", "export --format csv"])
def test_audit_prints_no_control_character(command, tmp_path):
    run, url = Run(), f"sqlite:///{tmp_path}/audit.db"
    events = [
        run.event(EventKind.STARTED, request={"requested_by": TEXT}),
        run.step("change_template", note=TEXT),
    ]
    with closing(AuditStore.open(url)) as store:
        store.append(events)
    words = [word.format(run=events[0].run_id, text=TEXT) for word in command.split()]
    shown = CliRunner().invoke(app, ["audit", *words], env={"REPLACE_ETCD_AUDIT": url}).output
    assert "mark" in shown
    assert shown.replace("\n", "").isprintable()


def test_own_styles_stay_with_their_text(capsys, monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("TERM", "xterm")
    new_console().print(Text.assemble("\x1b[8m", ("ours", "bold")))
    assert capsys.readouterr().out == "\\x1b[8m\x1b[1mours\x1b[0m\n"


def test_table_keeps_its_columns(capsys):
    table = Table("a heading that is wider than its cells")
    table.add_row("\x1b[2J")
    new_console().print(table)
    shown = capsys.readouterr().out
    assert "\\x1b[2J" in shown
    assert len({len(line) for line in shown.splitlines()}) == 1


def test_exported_json_keeps_its_value():
    assert json.loads(escaped_json(json.dumps(TEXT, ensure_ascii=False))) == TEXT


def test_log_on_a_terminal_is_escaped(monkeypatch):
    root, written = logging.getLogger(), io.StringIO()
    monkeypatch.setattr(root, "handlers", [])
    monkeypatch.setattr(root, "level", root.level)
    monkeypatch.setattr("structlog.configure", lambda **_: None)
    logs.configure("console", logging.StreamHandler(written))
    root.warning(TEXT, extra={"note": "\x1b[2J"})
    assert "mark\\x1b[2J" in written.getvalue()
    assert "\x1b[2J" not in written.getvalue()


def test_no_further_module_prints_past_the_console():
    folder = ROOT / "replace_etcd/cli"
    printing = re.compile(r"Console\(|typer\.s?echo|sys\.std(out|err)\.write")
    assert {
        str(file.relative_to(folder)) for file in folder.rglob("*.py") if printing.search(file.read_text())
    } == {
        "console.py",
        "local/server_host.py",  # a process of its own, which writes to a pipe
        "app.py",  # only our own words, and no time to import Rich
        *("terminal.py", "render/diagnose.py", "render/text.py"),  # each escapes its text, or prints JSON
    }
