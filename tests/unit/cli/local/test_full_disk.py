"""A command that attends a run ends if the disk of the state directory fills up, and says how to continue."""

import shutil
from types import SimpleNamespace

import pytest

from replace_etcd.cli.attend import Attendant
from replace_etcd.cli.exits import CliError
from replace_etcd.cli.local.state import State
from replace_etcd.models import kinds


async def test_full_disk_is_named_with_the_command_that_continues_the_run(tmp_path, monkeypatch):
    free = iter([2**30, 4096])
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=next(free)))
    session = SimpleNamespace(client=None, server=SimpleNamespace(is_running=True), state=State(tmp_path))
    run = SimpleNamespace(id="replace-etcd.shop", workflow_type=kinds.REPLACEMENT.workflow_type)
    with pytest.raises(CliError, match=r"(?s)is full; free some space.*continue it with.*start.* shop"):
        await Attendant(session, run, None, by="ann")._watch_machine()
