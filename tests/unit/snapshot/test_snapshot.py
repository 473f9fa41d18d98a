"""The checksum that etcd appends, the room that a snapshot wants, and what stands against keeping one."""

import asyncio
import hashlib
import os
import shutil
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from activities.snapshot import worker_side
from replace_etcd.settings import Settings
from replace_etcd.snapshot import on_worker
from replace_etcd.snapshot.file import (
    TrailingChecksum,
    free_bytes,
    parse_snapshot_status,
    space_needed,
)
from replace_etcd.snapshot.on_worker import (
    SnapshotOnWorker,
    Transfer,
    Transfers,
    folder_for,
)

CONTENT = bytes(range(256)) * 4
GOOD = CONTENT + hashlib.sha256(CONTENT).digest()


def fed(*chunks: bytes) -> TrailingChecksum:
    checksum = TrailingChecksum()
    for chunk in chunks:
        checksum.feed(chunk)
    return checksum


@given(st.lists(st.integers(0, len(GOOD)), max_size=12))
def test_it_does_not_matter_in_which_pieces_a_snapshot_comes(cuts: list[int]) -> None:
    edges = [0, *sorted(cuts), len(GOOD)]
    checksum = fed(*(GOOD[one:other] for one, other in pairwise(edges)))
    assert checksum.is_valid
    assert checksum.size == len(GOOD)
    assert checksum.sha256 == hashlib.sha256(GOOD).hexdigest()
    assert checksum.appended == GOOD[-32:].hex()


@given(st.integers(0, len(GOOD) - 1))
def test_a_single_wrong_byte_is_seen_wherever_it_is(place: int) -> None:
    wrong = bytearray(GOOD)
    wrong[place] ^= 1
    assert not fed(bytes(wrong)).is_valid


@pytest.mark.parametrize("size", [0, 1, 31, 32, 512, 1024, len(GOOD) - 1, len(GOOD) - 512])
def test_a_file_that_is_cut_short_does_not_hold(size: int) -> None:
    assert not fed(GOOD[:size]).is_valid


def test_a_file_without_a_checksum_is_told_from_one_whose_checksum_is_wrong() -> None:
    assert not fed(CONTENT).is_present
    assert fed(CONTENT, b"x" * 32).is_present


@pytest.mark.parametrize(
    ("df", "free"),
    [
        (
            "Filesystem     1024-blocks     Used Available Capacity Mounted on\n"
            "/dev/vda         264115264 13189104  82384580      14% /snapshot\n",
            82384580 * 1024,
        ),
        (
            "Filesystem           1024-blocks    Used Available Capacity Mounted on\n"
            "/dev/mapper/a very long name-that once made df break the line 100 100 0 100% /snapshot",
            0,
        ),
        ("Filesystem 1024-blocks Used Available Capacity Mounted on\noverlay 0 0 7 - /snapshot\n", 7 * 1024),
    ],
)
def test_the_available_blocks_are_read(df: str, free: int) -> None:
    assert free_bytes(df) == free


@pytest.mark.parametrize("df", ["", "df: /snapshot: No such file or directory\n"])
def test_what_is_not_from_df_is_no_number(df: str) -> None:
    with pytest.raises(ValueError, match="unexpected output of df"):
        free_bytes(df)


def test_the_status_of_3_5_and_of_3_6_is_read() -> None:
    status = parse_snapshot_status('{"hash":7,"revision":4,"totalKey":9,"totalSize":20480,"version":"3.6.0"}')
    assert (status.hash, status.revision, status.total_keys) == (7, 4, 9)


def test_a_database_grows_while_it_is_saved() -> None:
    assert space_needed(0) > 0
    assert space_needed(8 * 2**30) > 8 * 2**30 * 1.05


def test_nothing_stands_against_a_directory_that_is_there(tmp_path: Path) -> None:
    assert worker_side(Settings(snapshot_dir=tmp_path), 0) == ""
    assert worker_side(Settings(), 2**60) == "", "none is to be kept"


def test_a_directory_that_is_not_there_or_has_no_room_is_named(tmp_path: Path) -> None:
    missing, file = tmp_path / "missing", tmp_path / "file"
    file.touch()
    assert f"{missing} is not a directory" in worker_side(Settings(snapshot_dir=missing), 0)
    assert f"{file} is not a directory" in worker_side(Settings(snapshot_dir=file), 0)
    against = worker_side(Settings(snapshot_dir=tmp_path), 2**60)
    assert f"{tmp_path} on " in against
    assert f"needs {space_needed(2**60) / 2**20:.1f} MiB" in against


def test_a_directory_that_may_not_be_written_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Asked of the system, since a read-only mount looks writable by its mode; root may write anywhere here."""
    monkeypatch.setattr(os, "access", lambda path, _: path != tmp_path)
    assert "is not writable" in worker_side(Settings(snapshot_dir=tmp_path), 0)


def test_only_what_is_kept_stays_and_nobody_else_may_read_it(tmp_path: Path) -> None:
    folder = folder_for(tmp_path, "user-cluster-1", "12345678")
    with SnapshotOnWorker(folder / "a-12345678-kube-etcd-0.db") as dropped:
        dropped.write(GOOD)
        assert [path.name for path in folder.iterdir()] == ["a-12345678-kube-etcd-0.db.part"]
    assert list(folder.iterdir()) == []

    with SnapshotOnWorker(folder / "a-12345678-kube-etcd-0.db") as kept:
        kept.write(GOOD)
        kept.keep("{}")
    assert kept.path.read_bytes() == GOOD
    assert {path.name: path.stat().st_mode & 0o777 for path in folder.iterdir()} == {
        "a-12345678-kube-etcd-0.db": 0o600,
        "a-12345678-kube-etcd-0.json": 0o600,
    }
    assert folder.stat().st_mode & 0o777 == 0o700


async def nothing() -> None:
    """Who waits has nobody to tell."""


async def test_whoever_waits_for_a_turn_is_heard_of(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An hour of silence would be taken for a replacement that is stuck."""
    monkeypatch.setattr(on_worker, "WAITING_SECONDS", 0.01)
    arrivals, heard = Transfers(Settings(snapshot_dir=tmp_path, snapshots_at_once=1)), asyncio.Event()

    async def hear() -> None:
        heard.set()

    async def wait() -> None:
        async with arrivals.turn(tmp_path, hear):
            pass

    async with arrivals.turn(tmp_path, nothing):
        waiting = asyncio.create_task(wait())
        await asyncio.wait_for(heard.wait(), 30)
        assert not waiting.done()
    await asyncio.wait_for(waiting, 30)


async def test_only_so_many_are_on_their_way_at_once(tmp_path: Path) -> None:
    arrivals = Transfers(Settings(snapshot_dir=tmp_path, snapshots_at_once=2))
    here: set[int] = set()
    seen: list[int] = []

    async def arrive(number: int) -> None:
        async with arrivals.turn(tmp_path, nothing):
            here.add(number)
            for _ in range(5):  # whoever may come, comes
                await asyncio.sleep(0)
            seen.append(len(here))
            here.remove(number)

    await asyncio.gather(*(arrive(number) for number in range(6)))
    assert (len(seen), max(seen)) == (6, 2)


async def test_two_on_their_way_do_not_count_on_the_same_room(tmp_path: Path) -> None:
    arrivals = Transfers(Settings(snapshot_dir=tmp_path))
    more_than_half = int(shutil.disk_usage(tmp_path).free * 0.6)
    async with arrivals.turn(tmp_path, nothing) as first, arrivals.turn(tmp_path, nothing) as second:
        assert arrivals.refusal(first, more_than_half) == ""
        against = arrivals.refusal(second, more_than_half)
        assert "for other snapshots) has " in against
    async with arrivals.turn(tmp_path, nothing) as third:
        assert arrivals.refusal(third, more_than_half) == ""


def test_what_has_come_is_counted_by_the_disk_itself(tmp_path: Path) -> None:
    arrival = Transfer(tmp_path)
    arrival.size = len(GOOD)
    with SnapshotOnWorker(tmp_path / "a") as arrival.file:
        arrival.file.write(GOOD[:1000])
        assert arrival.missing == len(GOOD) - 1000


def test_a_snapshot_never_takes_the_place_of_another(tmp_path: Path) -> None:
    with SnapshotOnWorker(tmp_path / "a.db") as first, pytest.raises(FileExistsError):
        SnapshotOnWorker(tmp_path / "a.db").__enter__()
    assert not first.path.exists()


def test_what_this_runs_earlier_attempts_left_is_removed_and_nothing_else(tmp_path: Path) -> None:
    folder = folder_for(tmp_path, "u", "12345678")
    names = ["1-12345678-a.db.part", "1-12345678-a.db", "1-87654321-a.db.part"]
    for name in names:
        (folder / name).touch()
    folder_for(tmp_path, "u", "12345678")
    assert sorted(path.name for path in folder.iterdir()) == sorted(names[1:])
