"""What a power cut, a disk or a person does to one member's directory."""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from tests.robustness.power_cut.recording import History, copy_directory, used_part

PAGE = 4096


@dataclass
class Volume:
    pod: str
    data: Path
    history: History
    fate: str
    spares_database: bool = True
    spares_log: bool = True

    @property
    def database(self):
        return self.data / "member/snap/db"

    @property
    def log(self):
        return sorted(self.data.glob("member/wal/*.wal"))


def overwrite(file, offset, content):
    with file.open("r+b") as opened:
        opened.seek(offset)
        opened.write(content)


def database_empty(volume, chance, _images):
    volume.spares_database = False
    os.truncate(volume.database, 0) if chance.random() < 0.5 else volume.database.unlink()


def database_old(volume, _chance, images):
    shutil.copyfile(images("early") / "member/snap/db", volume.database)


def database_torn(volume, chance, images):
    """The disk has not written one of the newest pages, or has destroyed a page, the meta pages or the end."""
    volume.spares_database = False
    now, before = volume.database.read_bytes(), (images("late") / "member/snap/db").read_bytes()
    used = len(now.rstrip(b"\0"))
    changed = [at for at in range(2 * PAGE, used, PAGE) if now[at : at + PAGE] != before[at : at + PAGE]]
    kind = chance.choice(["stale", "stale", "zeros", "meta", "metas", "end"])
    if kind == "stale" and changed:
        at = chance.choice(changed)
        overwrite(volume.database, at, before[at : at + PAGE].ljust(PAGE, b"\0"))
    elif kind == "end":
        os.truncate(volume.database, chance.randrange(used))
    elif kind.startswith("meta"):
        overwrite(volume.database, *((0, b"\xff" * 2 * PAGE) if kind == "metas" else (PAGE, bytes(PAGE))))
    else:
        overwrite(volume.database, chance.randrange(2, used // PAGE + 1) * PAGE, bytes(PAGE))


def log_torn(volume, chance, _images):
    volume.spares_log = False
    used, size = len(used_part(volume.log[-1])), chance.choice([1, 512, 4096])
    at = chance.choice([chance.randrange(used), max(0, used - chance.randrange(1, 20_000))])
    # Zeros up to the end would be a log that was never longer.
    content = bytes(size) if at + size + 512 < used and chance.random() < 0.5 else chance.randbytes(size)
    overwrite(volume.log[-1], at, content)


def log_truncated(volume, chance, _images):
    volume.spares_log = False
    os.truncate(volume.log[-1], chance.randrange(len(used_part(volume.log[-1]))))


def log_purged(volume, _chance, _images):
    for file in volume.log[:-1] or volume.log:
        file.unlink()


DATABASES = (None, None, database_empty, database_old, database_torn, database_torn)
LOGS = (None, None, None, log_torn, log_torn, log_truncated, log_purged)


def volumes_of(recording, chance, directory):
    """Give each member a fate. Only a minority lags, since a majority has acknowledged every write."""
    volumes, may_lag = [], recording.size // 2
    for member in range(recording.size):
        kind = chance.choice(
            ["harmed"] * 7 + ["intact", "wiped", "wiped", "own history"] + ["lagging"] * 2 * bool(may_lag)
        )
        moment = {"lagging": chance.choice(["early", "late"]), "own history": "other"}.get(kind, "final")
        if not recording.image(moment, member).exists() or (kind == "own history" and recording.size == 1):
            kind, moment = "harmed", "final"
        history = recording.own if moment == "other" else recording.main
        volume = Volume(f"etcd-{member}", directory / f"etcd-{member}/volume/data", history, kind)
        volume.data.mkdir(parents=True)
        may_lag -= kind == "lagging"
        if kind != "wiped":
            copy_directory(recording.image(moment, member), volume.data)
        if kind == "harmed":
            harms = [*filter(None, [chance.choice(DATABASES), chance.choice(LOGS)])] or [database_torn]
            for harm in harms:
                harm(volume, chance, lambda moment, member=member: recording.image(moment, member))
            volume.fate = " and ".join(harm.__name__.replace("_", " ") for harm in harms)
        volumes.append(volume)
    return volumes
