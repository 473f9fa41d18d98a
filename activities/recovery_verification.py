"""Waits for the recovered cluster, and verifies it before its clients are started."""

import asyncio
import time
from dataclasses import replace

from activities import RecoveryActivities
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.errors import NoProgress
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.etcd.health import ClusterHealth, read_statuses
from replace_etcd.etcd.keyspace import hash_difference
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.recovery_steps import RecoveryInput, Verified
from replace_etcd.observation.access import try_other_accesses
from replace_etcd.observation.observe import observe, read_objects
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.recovery import identity
from replace_etcd.recovery.answers import ANSWER_SECONDS, read_stateful_set
from replace_etcd.recovery.choice import certain_revision
from replace_etcd.step import report_progress, step

START_SECONDS = 300.0
PAUSE_SECONDS = 0.5
KEY = "/replace-etcd/recovery"


class RecoveryVerificationActivities(RecoveryActivities):
    """The step that verifies a recovery."""

    @step("verify the recovered cluster", attempt=START_SECONDS + 180, total=3 * START_SECONDS, waits=True)
    async def verify_recovery(self, input: RecoveryInput) -> Verified:
        """Check members, cluster ID, hashes, alarms and one write. Idempotent: the key is deleted again."""
        async with fenced(self._tools, input) as attempt:
            target, health = await self._until_all_follow_one_leader(input.target)
            first, pods = target.members[0].pod, list(health.statuses)
            _must_be_the_new_cluster(target, health)
            members = await self._survivors.agreed_members(target, pods)
            if {each.id for each in members} != {status.member_id for status in health.statuses.values()}:
                raise NoProgress(
                    f"the member list has other members than the pods: {', '.join(m.name or m.id for m in members)}"
                )
            note = f"{len(members)} voters of cluster {identity.cluster_id(target)}"
            if denial := await self._write(attempt, target, first):
                left = f"hashes, alarms and a write were not verified, because etcd denies them to the pods: {denial}"
                return Verified(members=members, note=note, left=[left])
            if difference := await hash_difference(self._survivors, target, pods):
                raise NoProgress(difference)
            if alarms := await self._survivors.alarms_by(target, first):
                raise NoProgress(
                    f"etcd has raised {', '.join(map(str, alarms))}; for the remedy run: replace-etcd diagnose"
                )
        return Verified(members=members, note=f"{note}, equal hashkv, no alarm, one write")

    async def _until_all_follow_one_leader(
        self, target: RecoveryTarget
    ) -> tuple[RecoveryTarget, ClusterHealth]:
        """Return the target with the `etcdctl` options that work, which no member could confirm before."""
        deadline = time.monotonic() + START_SECONDS
        while True:
            objects = await read_objects(self._tools, await read_stateful_set(self._tools, target))
            objects = replace(objects, etcdctl=target.etcdctl)
            running = [member.name for member in objects.members if member.is_running]
            if len(running) == len(target.members):
                health = await read_statuses(self._survivors, target, running, seconds=ANSWER_SECONDS)
                asked = await try_other_accesses(self._tools, objects.with_answers(health), ANSWER_SECONDS)
                target = target.model_copy(update={"etcdctl": asked.etcdctl})
                if asked.health.leader and len(asked.statuses) == len(running):
                    return target, asked.health
            if time.monotonic() > deadline:
                raise NoProgress(diagnose(await observe(self._tools, objects)).summary)
            report_progress(
                f"{len(running)} of {len(target.members)} members run; waiting until all follow one leader"
            )
            await asyncio.sleep(PAUSE_SECONDS)

    async def _write(self, attempt: Attempt, target: RecoveryTarget, pod: str) -> str:
        """Write a key and delete it; return etcd's words if it denies that."""
        for words in (["put", KEY, target.token], ["del", KEY]):
            await attempt.check_before_change()
            answer = await self._survivors.run(target, pod, words)
            attempt.settled()
            if answer.exit_code and (denial := denial_in(answer.stderr)):
                return denial
            if "database space exceeded" in answer.stderr:
                raise NoProgress("the data exceeds etcd's quota; for the remedy run: replace-etcd diagnose")
            output_of(f"etcdctl {words[0]}", answer)
        return ""


def _must_be_the_new_cluster(target: RecoveryTarget, health: ClusterHealth) -> None:
    for member in target.members:
        status = health.statuses[member.pod]
        if (status.cluster_id, status.member_id) != (
            identity.cluster_id(target),
            identity.member_id(target, member),
        ):
            raise NoProgress(
                f"{member.pod} is member {status.member_id} of cluster {status.cluster_id}, not the restored member"
            )
        if target.source and status.revision < certain_revision(target.source) + target.revision_bump:
            raise NoProgress(
                f"{member.pod} is at revision {status.revision}, below that of the restored data"
            )
