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
from replace_etcd.recovery.choice.source import Best, OpenedWay, Reader
from replace_etcd.recovery.choice.witness import last_puts
from replace_etcd.recovery.etcd_files.database import Damaged, Database, states_of
from replace_etcd.recovery.etcd_files.ways import Files, Part, Way, chains_of, ways_of
from replace_etcd.recovery.volumes.opened_copy import new_directory
from replace_etcd.recovery.volumes.rows import Difference, agree_after, first_difference
from replace_etcd.recovery.volumes.whole_log import replay_confirms
from replace_etcd.runtime.gather import gather


class Soundness:
    """The checks of the volumes whose logs belong together. A proof is noted in `Database.damage`."""

    def __init__(self, reader: Reader, group: Sequence[Files]) -> None:
        self._reader = reader
        self._group = group
        self._own = {each.name: reader.used[each.name] for each in group if each.name in reader.used}
        self._differences = dict[tuple[OpenedWay, OpenedWay], Difference | None]()
        self._checked_against_log = set[Database]()
        self._mended = list[Way]()
        self._confirmed = dict[OpenedWay, str]()

    async def best(
        self, hosts: Sequence[Files], logs: Sequence[Files], *, keeps_database: bool = False
    ) -> tuple[Best, dict[str, Comparison]]:
        """Return the best that these databases and logs give; and, by host, the differences that nothing settles.

        With `keeps_database`, nothing takes the place of a database that is damaged.
        """
        names = [each.name for each in hosts]
        while True:
            ways = ways_of(hosts, logs)
            ends = {(way.host, way.end) for way in ways}
            if keeps_database:
                ways = [way for way in ways if way.database and not way.database.is_previous] or ways
            else:
                ways += [way for way in self._mended if (way.host, way.end) in ends]
            found = await self._reader.open_best(sorted(ways, key=lambda way: way.rank, reverse=True))
            if found.sound is None:
                return found, {}
            unsettled = await self._check(found.sound, names)
            if not found.sound.way.damage:
                return found, unsettled

    async def open_best_and_witness(self) -> None:
        """Open at the same time the two ways that `best` needs if nothing is damaged."""
        ways = [way for way in ways_of(self._group, self._group) if not way.damage]
        await gather(
            *(self._reader.open(way) for best in ways[:1] for way in (best, *self._replays(best)[:1]))
        )

    def confirmation_of(self, opened: OpenedWay) -> str:
        """Return the independent data that has the same rows as a copy; empty if there is none."""
        if opened.way.database is None:
            return "the checksums of the log"
        return "" if opened.way.damage else self._confirmed.get(opened, "")

    async def _check(self, source: OpenedWay, hosts: Sequence[str]) -> dict[str, Comparison]:
        own = [self._own[name] for name in hosts if name in self._own]
        others = [
            each for each in own if not each.way.damage and each.way.database is not source.way.database
        ]
        differing = [each for each in others if await self._differ(source, each)]
        for way in self._replays(source.way):
            if source.way.damage or (not differing and self.confirmation_of(source)):
                break
            if (replay := await self._reader.open(way)) and replay not in others and not way.damage:
                others.append(replay)
                differing += [replay] if await self._differ(source, replay) else []
        for other in differing:
            await self._settle(source, other, others)
        if not (source.way.damage or self.confirmation_of(source)):
            has_log = not differing and any(each.replays_in_pod for each in self._group)
            await (self._replay_in_pod if has_log else self._check_alone)(source)
        # A member that lags may have rows which the others have compacted, and would count toward a sound majority.
        for other in (each for each in own if each in others and each not in differing):
            if not (other.way.damage or self.confirmation_of(other)):
                await self._by_log(other)
        return {
            other.way.host: await self._unsettled(source, other)
            for other in differing
            if other.way.database and not other.way.damage and other.way.host != source.way.host
        }

    async def _unsettled(self, one: OpenedWay, other: OpenedWay) -> Comparison:
        why = f"their logs agree, but their databases differ in {self._differences[one, other]}"
        if await self._began_alike(one, other) or await self._began_alike(other, one):
            return Comparison(Relation.SAME, why)
        return Comparison(Relation.ANOTHER, f"{why}, and in every later write")

    def _replays(self, source: Way) -> list[Way]:
        """Return the ways that do without the source's database, the ways from a database first.

        Only a way that reaches that database can confirm it. The shorter ways follow, and can still prove it wrong.
        """
        if (database := source.database) is None:
            return []
        ways = [
            way
            for way in ways_of(self._group, self._group)
            if way.database is None or not (way.host == source.host or way.database.is_previous or way.damage)
        ]
        return sorted(ways, key=lambda way: (way.end[1] < database.index, way.database is None))

    async def _differ(self, one: OpenedWay, other: OpenedWay) -> bool:
        if (one, other) not in self._differences:
            revision = _comparable_revision(one, other)
            self._differences[one, other] = found = await self._first_difference(one, other, revision)
            self._differences[other, one] = found and found.reversed()
            for own, theirs in ((one, other), (other, one)):
                is_independent = theirs.way.database is None or theirs.way.volume != own.way.volume
                compacted = theirs.way.database.compacted if theirs.way.database else 0
                is_covered = min(revision, theirs.revision) >= max(own.base_revision, compacted)
                if not found and is_independent and is_covered and not theirs.way.damage:
                    self._confirmed.setdefault(own, str(theirs.way))
        return self._differences[one, other] is not None

    async def _first_difference(self, one: OpenedWay, other: OpenedWay, revision: int) -> Difference | None:
        """Equal hashes save the transfer of both databases. Hashes differ after different compactions, too."""
        own, theirs = await gather(one.copy.hash_at(revision), other.copy.hash_at(revision))
        if own and theirs and (own.hash, own.compact_revision) == (theirs.hash, theirs.compact_revision):
            return None
        if not all(await gather(self._has_sound_rows(one), self._has_sound_rows(other))):
            return None
        rows = await self._reader.rows_of(one.copy), await self._reader.rows_of(other.copy)
        return await first_difference(*rows, revision)

    async def _has_sound_rows(self, opened: OpenedWay) -> bool:
        try:
            await (await self._reader.rows_of(opened.copy)).check()
        except Damaged as error:
            _convict(opened, str(error))
        return not opened.way.damage

    async def _settle(self, one: OpenedWay, other: OpenedWay, witnesses: Sequence[OpenedWay]) -> None:
        """Find out which of two copies that differ is wrong."""
        pairs = (one, other), (other, one)
        for prove in (self._by_rows, self._by_log, self._by_majority):
            for suspect, right in pairs:
                if not (one.way.damage or other.way.damage) and suspect.way.database:
                    await prove(suspect, right, witnesses)

    async def _began_alike(self, suspect: OpenedWay, witness: OpenedWay) -> bool:
        """Whether a witness began with the suspect's data. Other data would have shifted every later revision."""
        difference = self._differences[suspect, witness]
        beginning = witness.way.host if witness.way.database else witness.way.parts[0].entries.source
        is_own = beginning == suspect.way.host and (witness.way.database or len(witness.way.parts) == 1)
        if difference is None or is_own:
            return True
        if difference.row.revision > suspect.base_revision:  # it has lost its end, or is an older snapshot
            database = suspect.way.database
            return not (database and self._reader.files[suspect.way.host].has_no_write_until(database.index))
        if suspect.way.end == witness.way.end:
            return suspect.revision == witness.revision
        rows = await self._reader.rows_of(suspect.copy), await self._reader.rows_of(witness.copy)
        return await agree_after(*rows, difference.row)

    async def _by_rows(self, suspect: OpenedWay, right: OpenedWay, _: Sequence[OpenedWay]) -> None:
        difference = self._differences[suspect, right]
        if (
            difference
            and _is_proved_wrong(suspect, right, difference)
            and await self._began_alike(suspect, right)
        ):
            _convict(suspect, f"{right.way} gives other data for {difference}")

    async def _by_majority(
        self, suspect: OpenedWay, right: OpenedWay, witnesses: Sequence[OpenedWay]
    ) -> None:
        for third in (
            each for each in witnesses if each.way.volume not in (suspect.way.volume, right.way.volume)
        ):
            is_outvoted = await self._differ(suspect, third) and not await self._differ(right, third)
            if is_outvoted and not third.way.damage and await self._began_alike(suspect, right):
                difference = self._differences[suspect, right]
                _convict(suspect, f"{right.way} and {third.way} give other data for {difference}")
                return

    async def _by_log(self, suspect: OpenedWay, *_: object) -> None:
        """Check the values against the puts that the log still has, and offer a copy with the right values."""
        database = suspect.way.database
        if database is None or suspect.way.mended or database in self._checked_against_log:
            return
        self._checked_against_log.add(database)
        if not await self._has_sound_rows(suspect):
            return
        rows = await self._reader.rows_of(suspect.copy)
        if wrong := await wrong_values(rows, self._log_until(*suspect.way.end), self._reader.volumes):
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

    async def _with_values(self, damaged: OpenedWay, wrong: Sequence[WrongValue]) -> list[Way]:
        volume, path = damaged.copy.volume, f"{new_directory()}.db"
        rows = await self._reader.rows_of(damaged.copy)
        size = rows.database.file.size
        await volume.upload(path, size, rows.chunks({each.offset: each.right for each in wrong}))
        states, _ = await states_of(damaged.way.host, volume.database_file(path, size))
        return [replace(damaged.way, database=each, parts=(), mended=len(wrong)) for each in states[:1]]

    async def _replay_in_pod(self, source: OpenedWay) -> None:
        """If that confirms nothing, the examination begins again, with the whole logs on the worker."""
        logs = [each for each in self._group if each.replays_in_pod and each.log.end == source.way.end]
        for files in logs[:1]:
            if await replay_confirms(source.copy, files.log, self._reader.volumes[files.name]):
                self._confirmed[source] = f"the log of {files.name}, from the first write"

    async def _check_alone(self, source: OpenedWay) -> None:
        """Without a second copy, the log and the file's own previous state are all that can speak against it."""
        database, files = source.way.database, self._reader.files[source.way.host]
        if database is None or source.way.mended or not await self._has_sound_rows(source):
            return
        previous = [way for way in ways_of([files], self._group) if way.database and way.database.is_previous]
        for way in (way for way in previous if way.end == source.way.end and not database.is_previous):
            replay = None if await self._ends_with_last_put(database, files) else await self._reader.open(way)
            if replay and not way.damage and await self._differ(source, replay):
                await self._by_rows(source, replay, ())
        if not database.damage:
            await self._by_log(source)

    async def _ends_with_last_put(self, database: Database, files: Files) -> bool:
        """If so, the last transaction has reached the disk, and a replay of it would take memory for nothing."""
        asked = await last_puts(files, self._reader.volumes[files.name], database.index)
        with suppress(Damaged):
            stored = [(row.write.key, row.write.value) for row in database.last_rows[:1]]
            return [(each.key, each.value) for each in asked[:1]] == stored
        return False


def _comparable_revision(one: OpenedWay, other: OpenedWay) -> int:
    """Entries of one term follow each other. A later leader may have overwritten the uncommitted entries of another."""
    if one.way.end == other.way.end:
        return max(one.revision, other.revision)
    earlier, later = sorted((one, other), key=lambda each: each.way.end)
    return earlier.revision if earlier.way.end[0] == later.way.end[0] else earlier.committed_revision


def _is_proved_wrong(suspect: OpenedWay, other: OpenedWay, difference: Difference) -> bool:
    """Whether the first row in which two copies differ shows by itself that the suspect's database is damaged."""
    own, theirs = difference
    if suspect.way.end <= other.way.end and suspect.committed_revision > other.revision:
        return False  # the other copy lacks writes
    if suspect.way.end == other.way.end and suspect.revision != other.revision:
        return suspect.revision < other.revision
    if own is None and difference.row.revision > suspect.revision:
        return True
    is_same_key = bool(own and theirs and own.write.key == theirs.write.key)
    is_replayed = other.base_revision < difference.row.revision <= suspect.base_revision
    return other.way.database is None or (is_replayed and (is_same_key or suspect.way.end == other.way.end))


def _convict(opened: OpenedWay, proof: str) -> None:
    if database := opened.way.database:
        database.damage = database.damage or proof
