"""Checks the databases of one history, which have no checksums, and finds the best data that is not damaged.

A database is called damaged only on proof: its structure is broken, etcd's own replay gives other rows, or other data
has another value at the same key and revision and is shown to be right. A difference that nothing settles is left to a
person. Members can apply one log to different data, as after restores from different snapshots; that is no damage.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from replace_etcd.etcd.histories import Comparison, Relation, shown_key
from replace_etcd.recovery.choice.logged_values import WrongValue, wrong_values
from replace_etcd.recovery.choice.source import Best, OpenedReplay, Reader
from replace_etcd.recovery.choice.witness import last_puts
from replace_etcd.recovery.etcd_files.database import Damaged, Database, states_of
from replace_etcd.recovery.etcd_files.replays import DataFiles, Part, Replay, chains_of, replays_of
from replace_etcd.recovery.volumes.opened_copy import new_directory
from replace_etcd.recovery.volumes.rows import RowDifference, agree_after, first_difference
from replace_etcd.recovery.volumes.whole_log import replay_confirms
from replace_etcd.runtime.gather import gather


class Soundness:
    """The checks of the volumes whose logs belong together. A proof is noted in `Database.damage`."""

    def __init__(self, reader: Reader, group: Sequence[DataFiles]) -> None:
        self._reader = reader
        self._group = group
        self._own = {each.name: reader.used[each.name] for each in group if each.name in reader.used}
        self._differences = dict[tuple[OpenedReplay, OpenedReplay], RowDifference | None]()
        self._checked_against_log = set[Database]()
        self._mended = list[Replay]()
        self._confirmed = dict[OpenedReplay, str]()

    async def best(
        self, hosts: Sequence[DataFiles], logs: Sequence[DataFiles], *, keeps_database: bool = False
    ) -> tuple[Best, dict[str, Comparison]]:
        """Return the best that these databases and logs give; and, by host, the differences that nothing settles.

        With `keeps_database`, nothing takes the place of a database that is damaged.
        """
        names = [each.name for each in hosts]
        while True:
            replays = replays_of(hosts, logs)
            ends = {(replay.host, replay.end) for replay in replays}
            if keeps_database:
                replays = [
                    replay for replay in replays if replay.database and not replay.database.is_previous
                ] or replays
            else:
                replays += [replay for replay in self._mended if (replay.host, replay.end) in ends]
            found = await self._reader.open_best(
                sorted(replays, key=lambda replay: replay.rank, reverse=True)
            )
            if found.sound is None:
                return found, {}
            unsettled = await self._check(found.sound, names)
            if not found.sound.replay.damage:
                return found, unsettled

    async def open_best_and_witness(self) -> None:
        """Open at the same time the two replays that `best` needs if nothing is damaged."""
        replays = [replay for replay in replays_of(self._group, self._group) if not replay.damage]
        await gather(
            *(
                self._reader.open(replay)
                for best in replays[:1]
                for replay in (best, *self._independent_replays(best)[:1])
            )
        )

    def confirmation_of(self, opened: OpenedReplay) -> str:
        """Return the independent data that has the same rows as a copy; empty if there is none."""
        if opened.replay.database is None:
            return "the checksums of the log"
        return "" if opened.replay.damage else self._confirmed.get(opened, "")

    async def _check(self, source: OpenedReplay, hosts: Sequence[str]) -> dict[str, Comparison]:
        own = [self._own[name] for name in hosts if name in self._own]
        others = [
            each
            for each in own
            if not each.replay.damage and each.replay.database is not source.replay.database
        ]
        differing = [each for each in others if await self._differ(source, each)]
        for replay in self._independent_replays(source.replay):
            if source.replay.damage or (not differing and self.confirmation_of(source)):
                break
            if (opened := await self._reader.open(replay)) and opened not in others and not replay.damage:
                others.append(opened)
                differing += [opened] if await self._differ(source, opened) else []
        for other in differing:
            await self._settle(source, other, others)
        if not (source.replay.damage or self.confirmation_of(source)):
            has_log = not differing and any(each.replays_in_pod for each in self._group)
            await (self._replay_in_pod if has_log else self._check_alone)(source)
        # A member that lags may have rows which the others have compacted, and would count toward a sound majority.
        for other in (each for each in own if each in others and each not in differing):
            if not (other.replay.damage or self.confirmation_of(other)):
                await self._by_log(other)
        return {
            other.replay.host: await self._unsettled(source, other)
            for other in differing
            if other.replay.database and not other.replay.damage and other.replay.host != source.replay.host
        }

    async def _unsettled(self, one: OpenedReplay, other: OpenedReplay) -> Comparison:
        why = f"their logs agree, but their databases differ in {self._differences[one, other]}"
        if await self._began_alike(one, other) or await self._began_alike(other, one):
            return Comparison(Relation.SAME, why)
        return Comparison(Relation.ANOTHER, f"{why}, and in every later write")

    def _independent_replays(self, source: Replay) -> list[Replay]:
        """Return the replays that do without the source's database, the replays from a database first.

        Only a replay that reaches that database can confirm it. Shorter replays follow, and can still prove it wrong.
        """
        if (database := source.database) is None:
            return []
        replays = [
            replay
            for replay in replays_of(self._group, self._group)
            if replay.database is None
            or not (replay.host == source.host or replay.database.is_previous or replay.damage)
        ]
        return sorted(replays, key=lambda replay: (replay.end[1] < database.index, replay.database is None))

    async def _differ(self, one: OpenedReplay, other: OpenedReplay) -> bool:
        if (one, other) not in self._differences:
            revision = _comparable_revision(one, other)
            self._differences[one, other] = found = await self._first_difference(one, other, revision)
            self._differences[other, one] = found and found.reversed()
            for own, theirs in ((one, other), (other, one)):
                is_independent = theirs.replay.database is None or theirs.replay.volume != own.replay.volume
                compacted = theirs.replay.database.compacted if theirs.replay.database else 0
                is_covered = min(revision, theirs.revision) >= max(own.base_revision, compacted)
                if not found and is_independent and is_covered and not theirs.replay.damage:
                    self._confirmed.setdefault(own, str(theirs.replay))
        return self._differences[one, other] is not None

    async def _first_difference(
        self, one: OpenedReplay, other: OpenedReplay, revision: int
    ) -> RowDifference | None:
        """Equal hashes save the transfer of both databases. Hashes differ after different compactions, too."""
        own, theirs = await gather(one.copy.hash_at(revision), other.copy.hash_at(revision))
        if own and theirs and (own.hash, own.compact_revision) == (theirs.hash, theirs.compact_revision):
            return None
        if not all(await gather(self._has_sound_rows(one), self._has_sound_rows(other))):
            return None
        rows = await self._reader.rows_of(one.copy), await self._reader.rows_of(other.copy)
        return await first_difference(*rows, revision)

    async def _has_sound_rows(self, opened: OpenedReplay) -> bool:
        try:
            await (await self._reader.rows_of(opened.copy)).check()
        except Damaged as error:
            _convict(opened, str(error))
        return not opened.replay.damage

    async def _settle(
        self, one: OpenedReplay, other: OpenedReplay, witnesses: Sequence[OpenedReplay]
    ) -> None:
        """Find out which of two copies that differ is wrong."""
        pairs = (one, other), (other, one)
        for prove in (self._by_rows, self._by_log, self._by_majority):
            for suspect, right in pairs:
                if not (one.replay.damage or other.replay.damage) and suspect.replay.database:
                    await prove(suspect, right, witnesses)

    async def _began_alike(self, suspect: OpenedReplay, witness: OpenedReplay) -> bool:
        """Whether a witness began with the suspect's data. Other data would have shifted every later revision."""
        difference = self._differences[suspect, witness]
        beginning = witness.replay.host if witness.replay.database else witness.replay.parts[0].entries.source
        is_own = beginning == suspect.replay.host and (
            witness.replay.database or len(witness.replay.parts) == 1
        )
        if difference is None or is_own:
            return True
        if difference.row.revision > suspect.base_revision:  # it has lost its end, or is an older snapshot
            database = suspect.replay.database
            return not (
                database and self._reader.files[suspect.replay.host].has_no_write_until(database.index)
            )
        if suspect.replay.end == witness.replay.end:
            return suspect.revision == witness.revision
        rows = await self._reader.rows_of(suspect.copy), await self._reader.rows_of(witness.copy)
        return await agree_after(*rows, difference.row)

    async def _by_rows(self, suspect: OpenedReplay, right: OpenedReplay, _: Sequence[OpenedReplay]) -> None:
        difference = self._differences[suspect, right]
        if (
            difference
            and _is_proved_wrong(suspect, right, difference)
            and await self._began_alike(suspect, right)
        ):
            _convict(suspect, f"{right.replay} gives other data for {difference}")

    async def _by_majority(
        self, suspect: OpenedReplay, right: OpenedReplay, witnesses: Sequence[OpenedReplay]
    ) -> None:
        for third in (
            each
            for each in witnesses
            if each.replay.volume not in (suspect.replay.volume, right.replay.volume)
        ):
            is_outvoted = await self._differ(suspect, third) and not await self._differ(right, third)
            if is_outvoted and not third.replay.damage and await self._began_alike(suspect, right):
                difference = self._differences[suspect, right]
                _convict(suspect, f"{right.replay} and {third.replay} give other data for {difference}")
                return

    async def _by_log(self, suspect: OpenedReplay, *_: object) -> None:
        """Check the values against the puts that the log still has, and offer a copy with the right values."""
        database = suspect.replay.database
        if database is None or suspect.replay.mended or database in self._checked_against_log:
            return
        self._checked_against_log.add(database)
        if not await self._has_sound_rows(suspect):
            return
        rows = await self._reader.rows_of(suspect.copy)
        if wrong := await wrong_values(rows, self._log_until(*suspect.replay.end), self._reader.volumes):
            _convict(suspect, f"the log has another value for the key {shown_key(wrong[0].key)}")
            if all(each.offset for each in wrong):
                self._mended += await self._with_values(suspect, wrong)

    def _log_until(self, term: int, index: int) -> list[Part]:
        """Return the consecutive entries that end with this entry."""
        for chain in chains_of([entries for each in self._group for entries in each.stretches]):
            parts = [part._replace(last=min(part.last, index)) for part in chain if part.first <= index]
            if parts and parts[-1].entries.term_at(index) == term:
                return parts
        return []

    async def _with_values(self, damaged: OpenedReplay, wrong: Sequence[WrongValue]) -> list[Replay]:
        volume, path = damaged.copy.volume, f"{new_directory()}.db"
        rows = await self._reader.rows_of(damaged.copy)
        size = rows.database.file.size
        await volume.upload(path, size, rows.chunks({each.offset: each.right for each in wrong}))
        states, _ = await states_of(damaged.replay.host, volume.database_file(path, size))
        return [replace(damaged.replay, database=each, parts=(), mended=len(wrong)) for each in states[:1]]

    async def _replay_in_pod(self, source: OpenedReplay) -> None:
        """If that confirms nothing, the examination begins again, with the whole logs on the worker."""
        logs = [each for each in self._group if each.replays_in_pod and each.log.end == source.replay.end]
        for files in logs[:1]:
            if await replay_confirms(source.copy, files.log, self._reader.volumes[files.name]):
                self._confirmed[source] = f"the log of {files.name}, from the first write"

    async def _check_alone(self, source: OpenedReplay) -> None:
        """Without a second copy, the log and the file's own previous state are all that can speak against it."""
        database, files = source.replay.database, self._reader.files[source.replay.host]
        if database is None or source.replay.mended or not await self._has_sound_rows(source):
            return
        previous = [
            replay
            for replay in replays_of([files], self._group)
            if replay.database and replay.database.is_previous
        ]
        for replay in (
            replay for replay in previous if replay.end == source.replay.end and not database.is_previous
        ):
            opened = (
                None if await self._ends_with_last_put(database, files) else await self._reader.open(replay)
            )
            if opened and not replay.damage and await self._differ(source, opened):
                await self._by_rows(source, opened, ())
        if not database.damage:
            await self._by_log(source)

    async def _ends_with_last_put(self, database: Database, files: DataFiles) -> bool:
        """If so, the last transaction has reached the disk, and a replay of it would take memory for nothing."""
        asked = await last_puts(files, self._reader.volumes[files.name], database.index)
        with suppress(Damaged):
            stored = [(row.write.key, row.write.value) for row in database.last_rows[:1]]
            return [(each.key, each.value) for each in asked[:1]] == stored
        return False


def _comparable_revision(one: OpenedReplay, other: OpenedReplay) -> int:
    """Entries of one term follow each other. A later leader may have overwritten the uncommitted entries of another."""
    if one.replay.end == other.replay.end:
        return max(one.revision, other.revision)
    earlier, later = sorted((one, other), key=lambda each: each.replay.end)
    return earlier.revision if earlier.replay.end[0] == later.replay.end[0] else earlier.committed_revision


def _is_proved_wrong(suspect: OpenedReplay, other: OpenedReplay, difference: RowDifference) -> bool:
    """Whether the first row in which two copies differ shows by itself that the suspect's database is damaged."""
    own, theirs = difference
    if suspect.replay.end <= other.replay.end and suspect.committed_revision > other.revision:
        return False  # the other copy lacks writes
    if suspect.replay.end == other.replay.end and suspect.revision != other.revision:
        return suspect.revision < other.revision
    if own is None and difference.row.revision > suspect.revision:
        return True
    is_same_key = bool(own and theirs and own.write.key == theirs.write.key)
    is_replayed = other.base_revision < difference.row.revision <= suspect.base_revision
    return other.replay.database is None or (
        is_replayed and (is_same_key or suspect.replay.end == other.replay.end)
    )


def _convict(opened: OpenedReplay, proof: str) -> None:
    if database := opened.replay.database:
        database.damage = database.damage or proof
