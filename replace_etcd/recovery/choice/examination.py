"""Examines the data on the volumes: which histories there are, how much of each can be restored, and what is lost.

Nothing here knows of Kubernetes, so that the power-cut explorer runs the same code on directories.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import product

from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.histories import EMPTY_REVISION, Comparison, Relation, compare
from replace_etcd.etcd.quorum import quorum
from replace_etcd.models.failure import as_line
from replace_etcd.models.recovery import SOUND, THE_FILE, Candidate, Loss, Reading
from replace_etcd.recovery.answers import with_quorum
from replace_etcd.recovery.choice import ranking
from replace_etcd.recovery.choice.soundness import Soundness
from replace_etcd.recovery.choice.source import OpenedReplay, Reader, problems_of
from replace_etcd.recovery.choice.witness import VolumeWitness
from replace_etcd.recovery.etcd_files.replays import DataFiles, writes_beyond
from replace_etcd.recovery.volumes.files import has_users
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.recovery.volumes.whole_log import is_replayable
from replace_etcd.runtime.gather import gather

SLOW_TO_OPEN = 2**26
"""From this size on, only the databases that the choice and its proof need are opened."""


@dataclass
class Group:
    """The volumes whose logs belong together. Their databases may still differ."""

    files: list[DataFiles]
    comparison: Comparison | None = None
    """With the groups before."""


@dataclass
class Examination:
    """The candidates of the members' volumes. `wanted` is the source that the request names."""

    reader: Reader
    pods: Sequence[str]
    """Every member, also those whose volumes cannot be read."""
    wanted: str | None = None
    has_served: bool = False
    """Whether the wanted member was part of a quorum. It stands for what it has served, with every write since."""
    unsound: Collection[str] = ()
    """The pods whose own log shows that they cannot run on their data."""
    candidates: dict[str, Candidate] = field(default_factory=dict)
    _groups: list[Group] = field(default_factory=list)
    _comparisons: dict[tuple[str, str], Comparison] = field(default_factory=dict)
    _has_quorum_with_keys: bool = False

    async def read(self, volumes: Sequence[MemberVolume], statuses: Mapping[str, MemberStatus]) -> None:
        """Open the data. Older entries are read, and every volume is opened, only if less leaves a loss or a doubt.

        One member stands for those that have a quorum, unless the request names a member.
        """
        serving = self.reader.serving = with_quorum(statuses)
        self._has_quorum_with_keys = any(each.revision > EMPTY_REVISION for each in serving.values())
        self.reader.wanted = self.wanted
        idle = [each for each in volumes if each.name not in serving]
        count = len(volumes) if self.wanted in self.pods else int(bool(idle or self.wanted))
        running = [each for each in volumes if each not in idle][:count]
        volumes = [*idle, *running, *await self._kept_with_wanted(volumes)]
        spared = {} if self.wanted or serving else _with_large_database(volumes, statuses)
        asked = {pod: status for pod, status in statuses.items() if pod not in spared}
        if not await self._settle_with_less(await self.reader.read_files(volumes, asked), spared):
            await self.reader.close_copies()
            await self._examine(await self.reader.read_files(volumes, statuses, whole=True))
        history = next((self.candidates[pod].history for pod in serving if pod in self.candidates), 0)
        for pod, status in serving.items():
            unread = Candidate(
                name=pod, revision=status.revision, cluster_id=status.cluster_id, history=history
            )
            self.candidates.setdefault(pod, unread)
            self._change(pod, reading=Reading.SERVING)
        question = ranking.question_of([*self.candidates.values()], with_one=self.wanted == THE_FILE)
        read = self.reader.files.keys() | self.reader.used.keys()
        shown = question.shown if question else []
        await gather(*(self._describe(each) for each in shown if each.name in read))

    async def _settle_with_less(self, found: Sequence[DataFiles], spared: Mapping[str, MemberStatus]) -> bool:
        """Examine the newest entries, and the fewest databases; return False if that is not enough.

        The `spared` members run, but have sent no snapshot. So their files have to show all that they report.
        """
        skips_entries = any(each.skips_entries for each in found)
        databases = sum(any(one.revision and not one.damage for one in each.databases) for each in found)
        needs_whole_log = skips_entries and self._needs_proof and databases < 2
        if needs_whole_log and not (databases and await self._plan_replay_in_pod(found)):
            return False
        may_vote = [each for each in found if not (problems_of(each) or each.name in self.unsound)]
        is_lazy = (
            not (self.wanted or self.reader.serving)
            and (databases > 1 or needs_whole_log)
            and len(may_vote) < quorum(len(self.pods))
            and max(each.size for each in found) >= SLOW_TO_OPEN
        )
        if spared and not (is_lazy and all(_bear_out(self.reader.files[pod], spared[pod]) for pod in spared)):
            return False
        await self._examine(found, is_lazy=is_lazy)
        if (source := self.source) and any(each.revision > source.revision for each in spared.values()):
            return False
        return self._is_complete or not (skips_entries or is_lazy)

    async def _plan_replay_in_pod(self, found: Sequence[DataFiles]) -> bool:
        """Mark the logs that can confirm the only database without a transfer, and return whether there is one.

        That replay has a member's ID, so it never runs beside a quorum that has something to lose.
        """
        partly_read = [each for each in found if each.skips_entries]
        if self._has_quorum_with_keys or not all(each.has_data for each in partly_read):
            return False
        for files in partly_read:
            files.replays_in_pod = await is_replayable(files, self.reader.volumes[files.name])
        return any(each.replays_in_pod for each in partly_read)

    async def _examine(self, found: Sequence[DataFiles], *, is_lazy: bool = False) -> None:
        await self._count_users(found)
        read = self.reader.leave_unopened if is_lazy else self.reader.open_alone
        self.candidates = {each.name: each for each in await gather(*map(read, found))}
        await self._group()
        if is_lazy and len(self._groups) == 1:
            await Soundness(self.reader, self._groups[0].files).open_best_and_witness()
        if not is_lazy or len(self._groups) == 1:
            await self._combine()

    async def _count_users(self, found: Sequence[DataFiles]) -> None:
        """Users are data, too. But a start script gives a wiped member its root again, so keys anywhere come first."""
        may_have_keys = len(found) < len(self.pods) and not self.wanted
        if self.reader.serving or may_have_keys or any(files.has_data for files in found):
            return
        with_users = [files.name for files in found if await has_users(files)]
        for files in found if with_users else ():
            files.has_only_users = files.name in with_users or any(
                entries.writes for entries in files.stretches
            )

    def _mark_newer(self) -> None:
        """Mark the volumes that are known to be newer than any data that etcd has opened, whatever the obstacle was."""
        best = ranking.newest_of([each for each in self.candidates.values() if each.name in self.reader.used])
        if best is None:
            return
        for name, files in self.reader.files.items():
            is_opened = self._can_be_source(files) and not files.database_problem
            if files.has_data and name != best.pod and not is_opened:
                has_later_revision = any(each.revision > best.revision for each in files.databases)
                has_later_entries = writes_beyond(self.reader.used[best.name].replay, files) > 0
                self._change(name, has_unopened_writes=has_later_revision or has_later_entries)

    async def _withdraw_unrestorable(self, names: Collection[str]) -> None:
        """Offer damaged data only if a restore of that data works."""
        for each in [self.candidates[name] for name in names]:
            is_offered = (
                each.is_damaged and each.reading is not Reading.SERVING and each.name in self.reader.copies
            )
            if is_offered and (why := await self.reader.why_not_restorable(each.name)):
                self._change(each.name, reading=Reading.NONE, problem=as_line(each.problem, why))

    async def _kept_with_wanted(self, volumes: Sequence[MemberVolume]) -> list[MemberVolume]:
        """Return the wanted data that a run has kept, and what the same run has kept on the other volumes."""
        if not ranking.is_kept(self.wanted or ""):
            return []
        found = await gather(*(each.kept_directories() for each in volumes if each.has_data))
        return [
            each
            for kept in found
            for each in kept
            if ranking.run_of(each.name) == ranking.run_of(self.wanted)
        ]

    @property
    def _needs_proof(self) -> bool:
        return not (self.wanted == THE_FILE or (self._has_quorum_with_keys and not self.wanted))

    @property
    def _is_complete(self) -> bool:
        source = self.source
        if not self._needs_proof:
            return True
        return bool(source and source.confirmed_by and not (source.is_damaged or self.loss(source).writes))

    @property
    def source(self) -> Candidate | None:
        """The wanted candidate, or else the newest data, unless a person has to choose."""
        source = ranking.choose([*self.candidates.values()], self.wanted)
        return source if source and source.name in self.reader.copies else None

    @property
    def question(self) -> ranking.SourceChoice | None:
        """What a person has to decide, unless the request names a source."""
        return None if self.wanted else ranking.question_of([*self.candidates.values()])

    @property
    def peer_urls(self) -> list[str]:
        """The peer URLs that the volumes list, those of the source first."""
        files = sorted(
            self.reader.files.values(), key=lambda each: not self.source or each.name != self.source.name
        )
        of_databases = [
            url for each in files for database in each.databases[:1] for url in database.peer_urls
        ]
        return [*of_databases, *(url for each in files for url in each.log.peer_urls.values())]

    def loss(self, source: Candidate) -> Loss:
        """Return what the volumes have, or may have, beyond this source."""
        files, used = self.reader.files, self.reader.used.get(source.name)
        group = next(
            (each.files for each in self._groups if used and files[used.replay.host] in each.files), []
        )
        others = [name for name, each in self.candidates.items() if each.history not in (0, source.history)]
        # Every acknowledged write is in a majority of the logs, and so in one log of any majority.
        whole = {each.name.partition("/")[0] for each in group if self._has_whole_log(each)}
        is_enough = used is None or len(whole) >= quorum(len(self.pods))
        newer = [files[name] for name in self._without_history if self.candidates[name].has_unopened_writes]
        beyond = {each.name: writes_beyond(used.replay, each) for each in (*group, *newer) if used}
        unknown = [pod for pod in self.pods if not is_enough and pod not in (*whole, *others)]
        # Whatever the other logs have, files that could not be compared may have a history of their own.
        unknown += [name for name in self._without_history if used and name not in unknown]
        emptied = [pod for pod in unknown if self._is_emptied(pod)]
        return Loss(
            writes=max(beyond.values(), default=0),
            only_in=[_place_of_newer(files[name]) for name, count in beyond.items() if count],
            unread=[pod for pod in unknown if pod not in emptied],
            emptied=emptied,
            set_aside=others,
            has_v2_keys=any(each.log.has_v2_keys for each in files.values()),
            damaged=source.name if source.is_damaged else "",
        )

    def _has_whole_log(self, files: DataFiles) -> bool:
        return files.has_whole_log or files.name in self.reader.serving

    @property
    def _without_history(self) -> list[str]:
        return [
            name
            for name, each in self.reader.files.items()
            if each.has_data and not self.candidates[name].history
        ]

    def _is_emptied(self, pod: str) -> bool:
        """Whether the member's log is gone, and its volume has nothing that was not read."""
        if (files := self.reader.files.get(pod)) is None:
            return pod in self.reader.serving
        is_compared = pod not in self._without_history
        return is_compared and not files.is_unreadable and not (files.log.files and files.has_data)

    async def _group(self) -> None:
        """Sort the volumes into histories. A member that lags has the beginning of two histories, and joins the first.

        Files that can neither be compared nor restored form no history; the loss names them as unread.
        """
        with_data = [each for each in self.reader.files.values() if each.has_data]
        groups = list[Group]()
        self._comparisons.clear()
        for files in sorted(with_data, key=lambda each: (each.name in self.reader.serving, each.committed))[
            ::-1
        ]:
            await self._add_to(groups, files)
        usable = [group for group in groups if any(self._can_be_source(each) for each in group.files)]
        self._groups = [
            group for group in groups if group in usable or await self._contradicts_all(group, usable)
        ]
        for count, group in enumerate(self._groups[1:], start=1):
            group.comparison = _weightiest(await self._compare_groups(group, *self._groups[:count]))

    async def _add_to(self, groups: list[Group], files: DataFiles) -> None:
        for group in groups:
            found = [await self._compare(files, each) for each in group.files]
            another = any(each.relation is Relation.ANOTHER for each in found)
            # To be ahead of a member that lags says nothing about the rest of that member's history.
            is_within = any(each.is_one_history and not each.has_more(files.name) for each in found)
            if not another and (is_within or found[0].is_one_history):
                group.files.append(files)
                return
        groups.append(Group([files]))

    async def _contradicts_all(self, group: Group, others: Sequence[Group]) -> bool:
        for other in others:
            if not any(
                each.relation is Relation.ANOTHER for each in await self._compare_groups(group, other)
            ):
                return False
        return True

    async def _compare_groups(self, group: Group, *others: Group) -> list[Comparison]:
        pairs = product(group.files, (files for other in others for files in other.files))
        return [await self._compare(*pair) for pair in pairs]

    async def _compare(self, one: DataFiles, other: DataFiles) -> Comparison:
        serving, volumes = self.reader.serving, self.reader.volumes
        if one.name in serving and other.name in serving:
            return Comparison(Relation.SAME, "they follow one leader")
        if (names := (one.name, other.name)) not in self._comparisons:
            self._comparisons[names] = await compare(
                *(
                    VolumeWitness(
                        each,
                        volumes[each.name],
                        serves=each.name in serving,
                        directory=self.reader.settings.snapshot_dir,
                    )
                    for each in (one, other)
                )
            )
        return self._comparisons[names]

    def _can_be_source(self, files: DataFiles) -> bool:
        return ranking.can_be_source(self.candidates[files.name])

    async def _combine(self) -> None:
        """Number the histories, and give one candidate of each history every entry that its members have."""
        checks = [Soundness(self.reader, group.files) for group in self._groups]
        for group, soundness in zip(self._groups, checks, strict=True):
            hosts, comparison = group.files, group.comparison
            while hosts:
                began_otherwise = comparison is not None and comparison.relation is Relation.ANOTHER
                logs = hosts if began_otherwise else group.files
                unsettled = await self._offer_best(soundness, hosts, logs)
                self._number([each for each in hosts if each.name not in unsettled], comparison)
                hosts = [each for each in hosts if each.name in unsettled]
                comparison = next(iter(unsettled.values()), None)
        await self._withdraw_unrestorable(self.candidates)
        self._mark_newer()
        for group, soundness in zip(self._groups, checks, strict=True):
            if named := [each for each in group.files if each.name == self.wanted]:
                await self._offer_wanted(soundness, named, group.files)

    async def _offer_best(
        self, soundness: Soundness, hosts: list[DataFiles], logs: list[DataFiles]
    ) -> dict[str, Comparison]:
        """Return the hosts whose databases differ from the best data, without a proof for either side."""
        is_alone_and_serves = len(hosts) == 1 and hosts[0].name in self.reader.serving and not self.wanted
        if self.wanted == THE_FILE or is_alone_and_serves:  # nothing of this history is restored
            return {}
        best, unsettled = await soundness.best(hosts, logs)
        for name in (each.name for each in hosts if each.name in self.reader.used):
            self._use(soundness, self.reader.used[name])  # with what has been proved about it
        if best.damaged:
            self._use(soundness, best.damaged)
        if sound := best.sound:
            shares_volume = best.damaged and best.damaged.replay.host == sound.replay.host
            self._use(soundness, sound, f"{sound.replay.host}/{SOUND}" if shares_volume else "")
        return unsettled

    async def _offer_wanted(
        self, soundness: Soundness, named: list[DataFiles], group: list[DataFiles]
    ) -> None:
        """A choice of a question stays as it was offered. Any other source gets its own database."""
        question = ranking.question_of([*self.candidates.values()])
        if question and self.wanted in [each.name for each in question.choices] and not self.has_served:
            return
        if ranking.is_kept(named[0].name):
            logs = [each for each in group if ranking.is_kept(each.name)]
        else:
            logs = (
                group if self.has_served or len(ranking.histories([*self.candidates.values()])) > 1 else named
            )
        best, _ = await soundness.best(named, logs, keeps_database=self.has_served)
        if best.newest:
            self._use(soundness, best.newest)
            await self._withdraw_unrestorable([best.newest.replay.host])

    def _use(self, soundness: Soundness, found: OpenedReplay, name: str = "") -> None:
        candidate = self.reader.use(found, name)
        known = self.candidates[found.replay.host].model_dump(include={"history", "relation", "difference"})
        confirmed_by = soundness.confirmation_of(found)
        self.candidates[candidate.name] = candidate.model_copy(update=known | {"confirmed_by": confirmed_by})

    def _number(self, hosts: Sequence[DataFiles], comparison: Comparison | None) -> None:
        number = 1 + max(each.history for each in self.candidates.values())
        names = {name for each in hosts for name in (each.name, f"{each.name}/{SOUND}")}
        for name in names & self.candidates.keys():
            self._change(name, history=number)
            if comparison:
                self._change(name, relation=comparison.relation.value, difference=comparison.why)

    async def _describe(self, candidate: Candidate) -> None:
        name, used = candidate.name, self.reader.used.get(candidate.name)
        files = self.reader.files[used.replay.host if used else name]
        members = files.databases[0].names if files.databases else []
        facts = [
            f"members {', '.join(members)}" if members else "",
            await used.copy.describe_keys() if used else "its keys cannot be read",
            last_written(files),
        ]
        self._change(name, contents=as_line(*facts), loss=self.loss(candidate) if used else None)

    async def confirm_soundness(self, unsound: Sequence[str]) -> None:
        """If a majority seems sound, so that nothing would be restored, ask etcd whether it starts on each volume."""
        sound = ranking.sound_majority([*self.candidates.values()], unsound, len(self.pods))
        stopped = [pod for pod in sound if self.candidates[pod].reading is Reading.COPY]
        for pod, starts in zip(
            stopped, await gather(*map(self.reader.starts_as_it_is, stopped)), strict=True
        ):
            if not starts:
                self._change(pod, problem="etcd does not start on its files as they are")
        as_restored = [*filter(self._is_as_restored, stopped)]
        if len(as_restored) < len(sound):
            for pod in as_restored:
                self._change(
                    pod, problem="it has no write since its restore, and may continue with other data"
                )

    def _is_as_restored(self, pod: str) -> bool:
        """Every restored log begins alike. Only a write shows at which revision a member continues that log."""
        return self.reader.files[pod].has_no_write_until(self.candidates[pod].raft_index)

    def _change(self, name: str, **fields: object) -> None:
        self.candidates[name] = self.candidates[name].model_copy(update=fields)


def _weightiest(found: Sequence[Comparison]) -> Comparison:
    """Return what keeps groups apart: a proof; or else each key whose value is in doubt; or else a lack of evidence."""
    apart = [each for each in found if not each.is_one_history]
    proofs = [each for each in apart if each.relation is Relation.ANOTHER]
    doubts = dict.fromkeys(each.why for each in apart if each.doubts_value)
    if doubts and not proofs:
        return Comparison(Relation.UNKNOWN, "; ".join(doubts))
    return (proofs or apart)[0]


def _with_large_database(
    volumes: Sequence[MemberVolume], statuses: Mapping[str, MemberStatus]
) -> dict[str, MemberStatus]:
    """Return the running members whose snapshot would take long, and whose files can be read instead."""
    mounted = {each.name for each in volumes if each.has_data}
    return {pod: each for pod, each in statuses.items() if pod in mounted and each.db_size >= SLOW_TO_OPEN}


def _bear_out(files: DataFiles, status: MemberStatus) -> bool:
    """Whether the files are sound, and are those of the running member, which may have lost its files."""
    log = files.log
    is_own = (log.cluster_id, log.member_id) == (status.cluster_id, status.member_id)
    return is_own and not problems_of(files) and files.has_whole_log and log.last >= status.raft_index


def last_written(files: DataFiles) -> str:
    """Say when the files were last modified; empty if that is not known."""
    at = datetime.fromtimestamp(files.written_at, UTC)
    return f"last written at {at:%Y-%m-%d %H:%M:%S} UTC" if files.written_at else ""


def _place_of_newer(files: DataFiles) -> str:
    if files.log.damage or files.originals:
        return f"the damaged log of {files.name}"
    return f"the {'log' if files.log.last >= files.applied else 'database'} of {files.name}"
