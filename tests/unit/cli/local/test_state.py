"""The state directory of a cluster, and the rule for old snapshots."""

import os
import stat
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from replace_etcd.cli.local import LocalError
from replace_etcd.cli.local.server import Server
from replace_etcd.cli.local.server_host import BEING_MADE_BY, MADE_BY, drop_database_of_another_program
from replace_etcd.cli.local.state import state_of
from replace_etcd.models.errors import Forbidden, Unreachable


@dataclass
class Cluster:
    """Answers the request for the namespace kube-system with a UID, or with an error."""

    answer: str | Exception

    async def get(self, kind, name):
        if isinstance(self.answer, Exception):
            raise self.answer
        return kind.view({"metadata": {"uid": self.answer}})


@pytest.fixture(autouse=True)
def own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


async def test_state_follows_the_cluster_and_not_its_address():
    state = await state_of(Cluster("one"), "tunnel")
    assert await state_of(Cluster("one"), "another tunnel") == state
    assert await state_of(Cluster(Unreachable("down")), "tunnel") == state
    assert await state_of(Cluster("other"), "tunnel") != state
    assert stat.S_IMODE(state.directory.stat().st_mode) == 0o700


async def test_address_identifies_a_cluster_whose_namespaces_may_not_be_read():
    forbidden = Cluster(Forbidden(403, "Forbidden", "no"))
    assert await state_of(forbidden, "a") == await state_of(forbidden, "a") != await state_of(forbidden, "b")


async def test_unknown_cluster_that_does_not_answer_gets_no_state():
    with pytest.raises(LocalError, match="the API server cannot be used: down"):
        await state_of(Cluster(Unreachable("down")), "a")


async def test_a_queue_is_attended_by_one_command():
    state = await state_of(Cluster("one"), "a")
    with state.lock_queue("q"):
        assert state.is_attended("q")
        assert state.lock_queue("q") is None
    assert not state.is_attended("q")


async def test_a_new_temporal_gets_a_new_database_once_no_run_is_unfinished(tmp_path, monkeypatch):
    state, program = await state_of(Cluster("one"), "a"), tmp_path / "temporal"
    monkeypatch.chdir(state.directory)
    database = state.directory / "temporal.db"

    def is_kept(version):
        program.write_text("a shim")
        os.utime(program, (0, 0))
        database.touch()
        drop_database_of_another_program(str(program), version)
        with suppress(FileNotFoundError):  # the server listens
            os.replace(BEING_MADE_BY, MADE_BY)
        return database.exists()

    is_kept("1")
    assert is_kept("1")
    state.lock_queue("q").close()
    assert is_kept("1.1")
    server = Server(state.directory, Path("socket"), program, "1.1")
    assert not server.take_news_of_drop()
    state.forget_queue("q")
    assert not is_kept("1.1")
    assert (server.take_news_of_drop(), server.take_news_of_drop()) == (True, False)
