"""Examines the data on the volumes: which histories there are, how much of each can be restored, and what is lost.

Nothing here knows of Kubernetes, so that the power-cut explorer runs the same code on directories.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.quorum import quorum
from replace_etcd.models.recovery import THE_FILE, Candidate, Loss, Reading
from replace_etcd.recovery import choice
from replace_etcd.recovery.answers import with_quorum
from replace_etcd.recovery.history import Files, entries_beyond, have_one_history, ways_of
from replace_etcd.recovery.source import DAMAGED, Reader, differ
from replace_etcd.recovery.volume import MemberVolume
from replace_etcd.runtime.gather import gather

QUICK_REPLAY = 20_000
"""A log of one file with at most this many entries is replayed to check the databases, which have no checksums."""


@dataclass
class Examination:
    """The candidates of the members' volumes. `wanted` is the source that the request names."""

    reader: Reader
    pods: Sequence[str]
    """Every member, also those whose volumes cannot be read."""
    wanted: str | None = None
    uses_every_log: bool = False
    """Whether the wanted member gets the entries that only the others of its history have."""
    candidates: dict[str, Candidate] = field(default_factory=dict)
    _groups: list[list[Files]] = field(default_factory=list)
    """The volumes whose logs belong together. Their databases may still differ."""

    async def read(self, volumes: Sequence[MemberVolume], statuses: Mapping[str, MemberStatus]) -> None:
        """Open the data. The older files of the logs are read only if the newer files leave something lost.

        One member stands for those that have a quorum, unless the request names a member.
        """
        serving = self.reader.serving = with_quorum(statuses)
        idle = [each for each in volumes if each.member.pod not in serving]
        count = len(volumes) if self.wanted in self.pods else int(bool(idle or self.wanted))
        volumes = [*idle, *[each for each in volumes if each not in idle][:count]]
        for whole in (False, True):
            found = await self.reader.read_members(volumes, statuses, whole=whole)
            self.candidates = {each.name: each for each in found}
            await self._group([self.reader.files[pod] for pod in self.candidates])
            for group in self._groups:
                await self._combine(group)
            source = self.source
            is_complete = self.wanted == THE_FILE or (
                source is not None and not (self.loss(source).writes or source.is_damaged)
            )
            if is_complete or not any(each.skips_files for each in self.reader.files.values()):
                break
        history = next((self.candidates[pod].history for pod in serving if pod in self.candidates), 0)
        for pod, status in serving.items():
            unread = Candidate(
                name=pod, revision=status.revision, cluster_id=status.cluster_id, history=history
            )
            self.candidates.setdefault(pod, unread)
            self._change(pod, reading=Reading.SERVING)
        found_histories = choice.histories([*self.candidates.values()])
        if len(found_histories) > 1 or self.wanted == THE_FILE:
            await gather(
                *(self._describe((choice.newest_of(each) or each[0]).name) for each in found_histories)
            )

    @property
    def source(self) -> Candidate | None:
        """The wanted candidate, or else the newest data of the only history."""
        source = choice.choose([*self.candidates.values()], self.wanted)
        return source if source and source.name in self.reader.copies else None

    @property
    def peer_urls(self) -> list[str]:
        """The peer URLs that the volumes list, those of the source first."""
        files = sorted(
            self.reader.files.values(), key=lambda each: not self.source or each.pod != self.source.name
        )
        of_databases = [
            url for each in files for database in each.databases[:1] for url in database.peer_urls
        ]
        return [*of_databases, *(url for each in files for url in each.log.peer_urls)]

    def loss(self, source: Candidate) -> Loss:
        """Return what the volumes have, or may have, beyond this source."""
        files, way = self.reader.files, self.reader.ways.get(source.name)
        group = next((each for each in self._groups if files.get(source.name) in each), [])
        others = [pod for pod, each in self.candidates.items() if each.history not in (0, source.history)]
        # Every acknowledged write is in a majority of the logs, and so in one log of any majority.
        whole = [each.pod for each in group if each.has_whole_log or each.pod in self.reader.serving]
        is_enough = way is None or len(whole) >= quorum(len(self.pods))
        has_no_doubt = sum(not files[pod].log.unreadable for pod in whole) >= quorum(len(self.pods))
        beyond = {
            each.pod: entries_beyond(way, each, with_unreadable=not has_no_doubt) for each in group if way
        }
        unknown = [pod for pod in self.pods if not is_enough and pod not in (*whole, *others)]
        emptied = [pod for pod in unknown if self._is_emptied(pod)]
        return Loss(
            writes=max(beyond.values(), default=0),
            only_in=[_place_of_newer(files[pod]) for pod, count in beyond.items() if count],
            unread=[pod for pod in unknown if pod not in emptied],
            emptied=emptied,
            set_aside=others,
            has_v2_keys=any(each.log.has_v2_keys for each in files.values()),
            damaged=source.name if source.is_damaged else "",
        )

    def _is_emptied(self, pod: str) -> bool:
        """Whether the member's log is gone, and its volume has nothing that was not read."""
        if (files := self.reader.files.get(pod)) is None:
            return pod in self.reader.serving
        is_read = not (files.problem or files.log.damage or (files.size and files.database_problem))
        is_compared = self.candidates[pod].history or not files.has_data
        return bool(is_read and is_compared and not (files.log.files and files.has_data))

    async def _group(self, found: Sequence[Files]) -> None:
        """A member that lags has the beginning of two histories, and joins the first.

        Files that can neither be compared nor restored form no history; the loss names them as unread.
        """
        self._groups = []
        for files in sorted(found, key=self._precedence, reverse=True):
            verdicts = [{await have_one_history(files, each) for each in group} for group in self._groups]
            same = next((n for n, each in enumerate(verdicts) if True in each and False not in each), None)
            can_compete = choice.can_be_source(self.candidates[files.pod]) and not self.reader.serving
            is_other = can_compete or files.pod == self.wanted or all(False in each for each in verdicts)
            if same is not None:
                self._groups[same].append(files)
            elif files.has_data and is_other:
                self._groups.append([files])
        for number, group in enumerate(self._groups, start=1):
            for files in group:
                self._change(files.pod, history=number)

    def _precedence(self, files: Files) -> tuple[bool, bool, int]:
        own = self.candidates[files.pod]
        is_serving = files.pod in self.reader.serving
        return is_serving, choice.can_be_source(own), max(files.log.last, own.raft_index)

    async def _combine(self, group: list[Files]) -> None:
        """Find the databases that differ, and give one candidate of each history every entry of the group."""
        damaged = {way.database for way in ways_of(group, group) if way.is_damaged}
        for pod, way in self.reader.ways.items():
            if way.database in damaged:  # as another member's log shows
                self.reader.ways[pod] = replace(way, is_damaged=True)
                self._change(pod, is_damaged=True, problem=DAMAGED)
        await self._compare(group)
        numbers = {self.candidates[each.pod].history for each in group}
        is_alone = len(self._groups) == len(numbers) == 1 and not self.uses_every_log
        for number in numbers:
            hosts = [each for each in group if self.candidates[each.pod].history == number]
            sound = [each for each in hosts if not self.candidates[each.pod].has_other_history]
            named = [each for each in hosts if each.pod == self.wanted]
            if named and choice.can_be_source(self.candidates[named[0].pod]):
                sound = [] if is_alone else named
            opened = [self.reader.ways[each.pod].rank[:2] for each in sound if each.pod in self.reader.ways]
            best = max(opened, default=(False, (0, 0)))
            ways = [way for way in ways_of(sound, group) if way.rank[:2] > best] if sound else []
            if found := await self.reader.open_best(ways):
                self.candidates[found[0].pod] = self.reader.use(*found).model_copy(update={"history": number})

    async def _compare(self, group: list[Files]) -> None:
        """Of two databases with different data, the one that is known to be damaged is no history of its own."""
        ways, pods = self.reader.ways, [each.pod for each in group if each.pod in self.reader.ways]
        await self._check_against_the_log(group, [pod for pod in pods if ways[pod].database])
        firsts = list[Candidate]()
        for pod in sorted(pods, key=lambda pod: (ways[pod].is_trusted, ways[pod].rank), reverse=True):
            own = self.candidates[pod]
            if own.has_other_history:
                continue
            compared = [await self.reader.compare_history(own, first) for first in firsts]
            same = next((a for a, b in zip(firsts, compared, strict=True) if not b.has_other_history), None)
            if same:
                self._change(pod, history=same.history)
            elif firsts and not ways[pod].is_trusted:
                self._change(pod, has_other_history=True)
            else:
                highest = max(each.history for each in self.candidates.values())
                self._change(pod, history=highest + 1 if firsts else own.history)
                firsts.append(self.candidates[pod])

    async def _check_against_the_log(self, group: list[Files], pods: list[str]) -> None:
        """Mark each database that differs from what the log alone gives. If all do, the log becomes the candidate."""
        way = next((each for each in ways_of(group, group) if each.database is None), None)
        is_quick = way and way.end[1] <= QUICK_REPLAY and all(len(each.log.files) <= 1 for each in group)
        found = await self.reader.open_best([way]) if way and pods and is_quick else None
        if found is None:
            return
        way, copy = found
        for pod in (each for each in pods if self.reader.ways[each].end <= way.end):
            own = self.candidates[pod]
            # A database with more revisions than the log explains was put there by somebody.
            lacks_some = self.reader.ways[pod].end == way.end and own.revision < copy.certain_revision
            revision = min(choice.certain_revision(own), copy.certain_revision)
            differs = lacks_some or await differ(self.reader.copies[pod], copy, revision)
            if differs and choice.certain_revision(own) <= copy.status.revision:
                self._change(pod, has_other_history=True, is_damaged=True, problem=DAMAGED)
        is_needed = all(self.candidates[pod].has_other_history for pod in pods)
        if is_needed and self.wanted != way.pod:
            kept = self.candidates[way.pod].model_dump(include={"history", "problem"})
            self.candidates[way.pod] = self.reader.use(way, copy).model_copy(update=kept)

    async def _describe(self, pod: str) -> None:
        files, copy = self.reader.files[pod], self.reader.copies.get(pod)
        members = files.databases[0].members if files.databases else []
        facts = [
            f"members {', '.join(members)}" if members else "",
            await copy.describe_keys() if copy else "its keys cannot be read",
            f"last written at {datetime.fromtimestamp(files.written_at, UTC):%Y-%m-%d %H:%M:%S} UTC",
        ]
        self._change(pod, contents="; ".join(filter(None, facts[: 3 if files.written_at else 2])))

    async def confirm_soundness(self, unsound: Sequence[str]) -> None:
        """If a majority seems sound, so that nothing would be restored, ask etcd whether it starts on each volume."""
        source = choice.choose([*self.candidates.values()])
        sound = choice.sound_members([*self.candidates.values()], source, unsound) if source else []
        if len(sound) < quorum(len(self.pods)):
            return
        stopped = [pod for pod in sound if self.candidates[pod].reading is Reading.COPY]
        for pod, starts in zip(
            stopped, await gather(*map(self.reader.starts_as_it_is, stopped)), strict=True
        ):
            if not starts:
                self._change(pod, problem="etcd does not start on its files as they are")

    def _change(self, pod: str, **fields: object) -> None:
        self.candidates[pod] = self.candidates[pod].model_copy(update=fields)


def _place_of_newer(files: Files) -> str:
    if files.log.damage:
        return f"the damaged log of {files.pod}"
    return f"the {'log' if files.log.stretches else 'database'} of {files.pod}"
