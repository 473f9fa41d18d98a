"""Scripted results for the janitor's activities: records of interrupted replacements."""

from typing import Any

from replace_etcd.models.janitor import JanitorAction, RecordsFound, Restored, TakenOver
from replace_etcd.models.phase import Phase
from tests.support.scripted.script import BACKUP, TARGET, Script
from tests.support.scripted_worker import ScriptedWorker

FIND, TAKE = "find_interrupted_replacements", "take_over_record"
ONE = {"user_cluster": "user-cluster-1"}


def found(
    verdict: JanitorAction = JanitorAction.INTERRUPTED, phase: Phase = Phase.DRAINING, **fields: Any
) -> Restored:
    given = {
        "user_cluster": "user-cluster-1",
        "replica": "kube-etcd-1",
        "workflow_id": "replace-etcd.user-cluster-1",
        "first_run_id": "the-first",
        "run_id": "the-last",
        "phase": phase,
        "furthest": phase,
    }
    return Restored(verdict=verdict, **(given | fields))


def records(script: Script, *several: Restored) -> None:
    """Script the result of the search for records, and of taking over the first record."""
    script.answers[FIND] = RecordsFound(records=list(several))
    if several:
        script.answers[TAKE] = TakenOver(
            target=TARGET, backup=BACKUP, furthest=several[0].furthest, previous_run_ids=["the-first"]
        )


async def restored(scripted: ScriptedWorker, submitted: Any = None) -> Restored:
    """Run the janitor for the single record, and return that record's result."""
    handle = await scripted.start_janitor(submitted or ONE)
    (record,) = (await handle.result()).records
    return record
