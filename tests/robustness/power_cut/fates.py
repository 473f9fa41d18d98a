"""What a power cut, a disk or a person does to one member's directory."""

import os
import shutil
from dataclasses import dataclass, field
from pathlib import Path

from tests.robustness.power_cut.cluster import copy_directory, log_files
from tests.robustness.power_cut.formats import PAGE, read_database, used_part
from tests.robustness.power_cut.truth import History, keys_of

ROW_COUNT = 10
"""Where the header of a page has the number of its rows."""


@dataclass
class Volume:
    member: int
    data: Path
    history: History
    moment: str = "final"
    harms: list = field(default_factory=list)
    """Each begins with the word `database` or `log`, or is `wiped`."""
    starts: int = 0
    """How often etcd was started on the volume afterwards."""

    @property
    def pod(self):
        return f"etcd-{self.member}"

    @property
    def database(self):
        return self.data / "member/snap/db"

    @property
    def log(self):
        return log_files(self.data)

    def __str__(self):
        state = " and ".join(self.harms) or "intact"
        return f"{self.moment} {state}" + f", {self.starts} starts" * bool(self.starts)

    def wipe(self):
        self.harms.append("wiped")
        shutil.rmtree(self.data)
        self.data.mkdir()

    def truncate(self, file, size):
        self.harms.append(f"{self._part(file)} truncated to {size}")
        os.truncate(file, size)

    def delete(self, file):
        self.harms.append(f"{self._part(file)} file deleted")
        file.unlink()

    def overwrite(self, file, offset, content):
        self.harms.append(f"{self._part(file)} overwritten at {offset}+{len(content)}")
        with file.open("r+b") as opened:
            opened.seek(offset)
            opened.write(content)

    def change_value(self, value):
        """Change the last byte of a value wherever the database has it. The structure stays sound."""
        self.harms.append("database with a wrong value")
        content = self.database.read_bytes()
        assert value in content
        self.database.write_bytes(content.replace(value, value[:-1] + bytes([value[-1] ^ 1])))

    def lose_last_rows(self, key, count):
        """Let the leaf with this key end earlier, as does an old leaf that the disk has failed to overwrite."""
        content = self.database.read_bytes()
        at = content.index(key) // PAGE * PAGE + ROW_COUNT
        rows = int.from_bytes(content[at : at + 2], "little")
        self.overwrite(self.database, at, (rows - count).to_bytes(2, "little"))

    def _part(self, file):
        return "database" if file == self.database else "log"

    async def start(self, cluster):
        self.starts += 1
        await cluster.start_and_kill(self.member, self.data)


def volume_of(cluster, history, member, directory, moment="final"):
    """Return a copy of a member's data, in the place where the product looks for it."""
    volume = Volume(member, directory / f"etcd-{member}/volume/data", history, moment)
    copy_directory(cluster.data(member, moment), volume.data)
    return volume


def database_empty(volume, chance, _cluster):
    if chance.random() < 0.5:
        volume.truncate(volume.database, 0)
    else:
        volume.delete(volume.database)


def database_old(volume, _chance, cluster):
    volume.harms.append("database old")
    shutil.copyfile(cluster.data(volume.member, "early") / "member/snap/db", volume.database)


def database_torn(volume, chance, cluster):
    """The disk has not written one of the newest pages, or has destroyed a page, the meta pages or the end."""
    now = used_part(volume.database)
    before = (cluster.data(volume.member, "late") / "member/snap/db").read_bytes()
    changed = [at for at in range(2 * PAGE, len(now), PAGE) if now[at : at + PAGE] != before[at : at + PAGE]]
    kind = chance.choice(["stale", "stale", "zeros", "zeros", "meta", "metas", "end"])
    if kind == "stale" and changed:
        at = chance.choice(changed)
        volume.overwrite(volume.database, at, before[at : at + PAGE].ljust(PAGE, b"\0"))
    elif kind == "end":
        volume.truncate(volume.database, chance.randrange(len(now)))
    elif kind == "meta":
        volume.overwrite(volume.database, chance.choice([0, PAGE]), bytes(PAGE))
    elif kind == "metas":
        volume.overwrite(volume.database, 0, b"\xff" * 2 * PAGE)
    else:
        volume.overwrite(volume.database, chance.randrange(2, len(now) // PAGE + 1) * PAGE, bytes(PAGE))


def value_wrong(volume, chance, _cluster):
    keys = keys_of(read_database(volume.database)[0].rows)
    volume.change_value(chance.choice([row.value for row in keys.values() if len(row.value) > 12]))


def log_torn(volume, chance, _cluster):
    file = chance.choice([*volume.log, volume.log[-1]])
    used, size = len(used_part(file)), chance.choice([1, 512, 4096])
    at = chance.choice([chance.randrange(used), max(0, used - chance.randrange(1, 20_000))])
    # Zeros up to the end would be a log that was never longer.
    if at + size + 512 < used and chance.random() < 0.6:
        volume.overwrite(file, at // size * size, bytes(size))
    else:
        volume.overwrite(file, at, chance.randbytes(size))


def log_truncated(volume, chance, _cluster):
    file = volume.log[-1]
    volume.truncate(file, 0 if chance.random() < 0.2 else chance.randrange(len(used_part(file))))


def log_lost(volume, _chance, _cluster):
    for file in volume.log[:-1] or volume.log:
        volume.delete(file)


def stray_byte(volume, chance, _cluster):
    file = volume.log[-1]
    volume.overwrite(file, len(used_part(file)) + chance.randrange(PAGE, 10**7), b"\x01")


DATABASES = (
    None,
    None,
    None,
    database_empty,
    database_empty,
    database_old,
    database_torn,
    database_torn,
    value_wrong,
)
LOGS = (None, None, None, None, log_torn, log_torn, log_torn, log_truncated, log_lost, stray_byte)
KINDS = {"harmed": 12, "intact": 4, "wiped": 4, "other": 1, "lagging": 2}


async def volumes_of(recording, chance, directory):
    """Give each member a fate. Only a minority lags, since a majority has acknowledged every write."""
    cluster, volumes = recording.cluster, []
    may_lag = cluster.size // 2 - len(recording.dead)
    for member in range(cluster.size):
        (kind,) = chance.choices([*KINDS], [*KINDS.values()])
        if kind == "other" and cluster.data(member, "other").exists():
            volumes.append(volume_of(cluster, recording.other, member, directory, "other"))
        elif kind == "lagging" and may_lag:
            may_lag -= 1
            volumes.append(
                volume_of(cluster, recording.main, member, directory, chance.choice(["early", "late"]))
            )
        else:
            volumes.append(volume_of(cluster, recording.main, member, directory))
            if kind == "wiped" and cluster.size > 1:
                volumes[-1].wipe()
            elif kind != "intact":
                for harm in [*filter(None, [chance.choice(DATABASES), chance.choice(LOGS)])] or [
                    database_torn
                ]:
                    harm(volumes[-1], chance, cluster)
    for _ in range(chance.choice([1, 1, 2])):
        for volume in volumes:
            await volume.start(cluster)
    return volumes
