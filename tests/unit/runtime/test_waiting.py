"""A command that has written nothing for a few seconds says what it waits for."""

import asyncio
import io
import threading

import pytest
from typer.testing import CliRunner

from replace_etcd.cli import app
from replace_etcd.cli.commands import diagnose
from replace_etcd.cli.commands.lab import lab_errors
from replace_etcd.cli.exits import CliError
from replace_etcd.runtime import waiting
from replace_etcd.runtime.waiting import SilenceTimer, waiting_for, waiting_for_a_person


class Clock:
    now = 0.0

    def __call__(self):
        return self.now


def silent_for(seconds):
    clock = Clock()
    silence = SilenceTimer(clock)
    clock.now = seconds
    return silence


def test_a_report_is_due_before_five_seconds():
    assert waiting.SILENT_SECONDS + waiting.DETAIL_SECONDS < 5


def test_the_newest_open_wait_is_reported_once_on_standard_error(capsys):
    with waiting_for("Temporal"):
        with waiting_for("a worker"):
            assert silent_for(3).check() == 1
            silence = silent_for(4)
            assert (silence.check(), silence.check()) == (4, 4)
        silent_for(4).check()
    out, err = capsys.readouterr()
    said = [line.partition(" (")[0] for line in err.splitlines()]
    assert (out, said) == ("", ["replace-etcd: waiting for a worker", "replace-etcd: waiting for Temporal"])


def test_unchanged_wait_is_repeated_only_after_a_long_time(capsys, monkeypatch):
    with waiting_for("the lab to start"):
        for _ in range(16):
            silent_for(4).check()
        assert capsys.readouterr().err.count("the lab to start") == 1
        monkeypatch.setattr(waiting, "REPEAT_SECONDS", 0)
        silent_for(4).check()
        assert capsys.readouterr().err.count("the lab to start") == 1


async def test_block_that_only_translates_errors_of_the_lab_names_no_wait(capsys):
    async with lab_errors():
        silent_for(4).check()
    assert capsys.readouterr().err == ""


def test_output_ends_a_silence_but_an_empty_write_does_not(capsys):
    for text, is_reported in (("done\n", False), ("", True)):
        silence = silent_for(4)
        silence.watching(io.StringIO()).write(text)
        with waiting_for("Temporal"):
            silence.check()
        assert bool(capsys.readouterr().err) is is_reported


def test_a_question_is_not_interrupted(capsys):
    with waiting_for("Temporal"), waiting_for_a_person():
        silent_for(60).check()
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(("fails", "end"), [(False, "so far): step preflight\n"), (True, "so far)\n")])
async def test_a_wait_is_reported_with_its_detail_or_without_one_that_fails(capsys, monkeypatch, fails, end):
    async def detail():
        if fails:
            raise ConnectionError
        return "step preflight"

    monkeypatch.setattr(waiting, "DETAIL_SECONDS", 60)
    with waiting_for("the plan", detail):
        await asyncio.to_thread(silent_for(4).check)
    assert capsys.readouterr().err.endswith(end)


def test_a_command_reports_its_wait_even_while_its_event_loop_is_blocked(monkeypatch):
    reported, write = threading.Event(), SilenceTimer.write

    def noted(silence, stream, text):
        written = write(silence, stream, text)
        reported.set()
        return written

    async def blocked(*_, **__):
        reported.clear()
        assert reported.wait(60)
        raise CliError("ended")

    monkeypatch.setattr(waiting, "SILENT_SECONDS", 0.01)
    monkeypatch.setattr(waiting, "REPEAT_SECONDS", 0.01)
    monkeypatch.setattr(SilenceTimer, "write", noted)
    monkeypatch.setattr(diagnose, "survey_directly", blocked)
    ended = CliRunner().invoke(app, ["diagnose", "--json"])
    assert (ended.stdout, "waiting for the API server" in ended.stderr) == ("", True)
