"""What our processes create is for their user alone, whatever the umask, and so is what an earlier release has left."""

import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from unittest.mock import AsyncMock

import pytest

from replace_etcd.audit.store import AuditStore
from replace_etcd.cli.local.state import state_of

CREATES = """
import pathlib, subprocess
from replace_etcd.runtime.process import run_and_exit

def main():
    pathlib.Path("a/b").mkdir(parents=True)
    pathlib.Path("a/b/ours").write_text("")
    subprocess.run(["touch", "a/b/of-a-program"])

run_and_exit(main)
"""


@pytest.fixture(autouse=True)
def _usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def modes_in(folder):
    return {path.name: f"{path.stat().st_mode & 0o777:o}" for path in folder.rglob("*")}


def test_process_and_its_programs_create_private_files(tmp_path):
    subprocess.run([sys.executable, "-c", CREATES], cwd=tmp_path, check=True, timeout=60)
    assert modes_in(tmp_path) == {"a": "700", "b": "700", "ours": "600", "of-a-program": "600"}


def test_audit_is_created_private_in_an_open_directory(tmp_path):
    with closing(AuditStore.open(f"sqlite:///{tmp_path}/audit.db")):
        assert set(modes_in(tmp_path).values()) == {"600"}


@pytest.mark.parametrize(("left", "wanted"), [(0o644, "600"), (0o664, "660"), (0o660, "660")])
def test_existing_audit_is_closed_to_others_but_not_to_a_group_that_writes(tmp_path, left, wanted):
    with closing(sqlite3.connect(tmp_path / "audit.db", isolation_level=None)) as earlier:
        earlier.executescript("PRAGMA journal_mode=WAL; CREATE TABLE other (a)")
        for path in tmp_path.iterdir():
            path.chmod(left)
        with closing(AuditStore.open(f"sqlite:///{tmp_path}/audit.db")):
            assert modes_in(tmp_path) == dict.fromkeys(["audit.db", "audit.db-wal", "audit.db-shm"], wanted)


async def test_local_mode_closes_what_an_earlier_release_has_left(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    cluster = AsyncMock(**{"get.return_value": None})
    state = await state_of(cluster, "address")
    (tmp_path / "replace-etcd").chmod(0o755)
    for path in (tmp_path / "replace-etcd/audit.db", state.directory / "worker.log"):
        path.touch(0o644)
    await state_of(cluster, "address")
    assert set(modes_in(tmp_path).values()) == {"600", "700"}
