"""The scripted results of a recovery's steps: two members have lost their data, and `kube-etcd-2` is the source."""

import asyncio
import uuid
from datetime import UTC, datetime

from temporalio.client import WorkflowFailureError

from replace_etcd.models.data_volume import ClaimedVolume
from replace_etcd.models.kept_data import KeptDirectory
from replace_etcd.models.plan import Check, Resume, Verdict
from replace_etcd.models.recovery import (
    Action,
    Candidate,
    Client,
    LostNode,
    Procedure,
    Reading,
    RecoveryMember,
    RecoveryTarget,
)
from replace_etcd.models.recovery_steps import SwitchedVolumes, TargetUpdated, Verified
from replace_etcd.models.result import ReplacementResult, Snapshot
from replace_etcd.models.steps import LeftInPlace, PreflightResult
from replace_etcd.temporal import replacements
from tests.support.doubles.records import record
from tests.support.scripted.script import PLAN, VOTERS

STOP = ["stop_clients", "stop_members", "confirm_source"]
SWITCH = ["stop_members", "switch_data"]
START = [
    "delete_recovery_pods",
    "start_members",
    "verify_recovery",
    "start_clients",
    "delete_recovery_record",
]
PODS = [f"kube-etcd-{n}" for n in range(3)]
SOURCE = Candidate(
    name=PODS[2], reading=Reading.COPY, revision=512, raft_index=530, verdict="the newest data"
)
DAMAGED = [Candidate(name=pod, verdict="its write-ahead log is damaged") for pod in PODS[:2]]
LOST_WRITES = Check(name="lost writes", verdict=Verdict.WARN, evidence="the last writes may be missing")
SNAPSHOT = Snapshot(host="worker-1", path="/snapshots/recovery.db", size=1, sha256="0", revision=512)
KEPT = KeptDirectory(
    pod="kube-etcd-2",
    path=".replace-etcd-recovery-kube-etcd-2/token/old",
    size_bytes=2**27,
    kept_at=datetime(2026, 3, 1, tzinfo=UTC),
)


def _planned(action, *, lost_node=False):
    members = [
        RecoveryMember(
            pod=pod,
            name=pod,
            peer_url=f"https://{pod}:2380",
            volume=ClaimedVolume(name=f"data-{pod}"),
            data_path=".",
        )
        for pod in PODS
    ]
    if lost_node:
        members[0] = members[0].model_copy(
            update={"needs_volume": True, "lost_node": LostNode(name="node-1")}
        )
    return RecoveryTarget(
        user_cluster="user-cluster-1",
        stateful_set="kube-etcd",
        stateful_set_uid="uid-sts",
        container="kube-etcd",
        certificates_secret="",
        action=action,
        procedure=Procedure(action),
        members=members,
        clients=[Client(kind="StatefulSet", namespace="user-cluster-1", name="kube-apiserver", replicas=3)],
        token="token",
    )


def recovery_record(phase, action=Action.RESTORE, stateful_set="kube-etcd", **changes):
    """Return the record of a recovery that has reached this phase."""
    target = _planned(action).model_copy(
        update={"stateful_set": stateful_set, "snapshot_path": SNAPSHOT.path}
    )
    own = {"workflow_id": "recover-etcd.user-cluster-1", "replica": stateful_set, "recovery": target}
    return record(phase, target=None, backup=None, **own | changes)


def script_recovery(script, action=Action.RESTORE, *, lost_node=False, resume=None):
    """Add a recovery's results to a script. `resume` is the phase that an unfinished run has reached."""
    planned = _planned(action, lost_node=lost_node)
    examined = planned.model_copy(
        update={"candidates": [*DAMAGED, SOURCE], "source": SOURCE, "revision_bump": 10**9}
    )
    kept = examined.model_copy(update={"snapshot_path": SNAPSHOT.path})
    plan = {"target": None, "actions": [], "recovery": planned}
    if resume:
        plan |= {"recovery": kept, "resume": Resume(step=resume, why="", previous_run_ids=["earlier"])}
    script.answers |= {
        "plan_recovery": PreflightResult(plan=PLAN.model_copy(update=plan)),
        "examine_data": TargetUpdated(target=examined, checks=[LOST_WRITES]),
        "find_kept_data": TargetUpdated(target=planned),
        "keep_source_snapshot": TargetUpdated(target=kept, snapshot=SNAPSHOT),
        "restore_beside_old_data": TargetUpdated(target=kept),
        "find_switched_volumes": SwitchedVolumes(pods=[]),
        "switch_data": LeftInPlace(kept=[KEPT]),
        "verify_recovery": Verified(members=VOTERS),
    }


async def in_time(awaitable):
    """Wait for a result or an event; after the deadline, the traceback shows which."""
    return await asyncio.wait_for(awaitable, 60)


async def asked(run, waiting_for):
    """Wait until the run asks this question, and return its progress."""
    async with asyncio.timeout(60):
        while True:
            seen = await replacements.progress(run)
            assert seen is None or seen.outcome is None, seen.reason
            if seen and seen.waiting_for == waiting_for:
                return seen
            await asyncio.sleep(0.02)


async def start_recovery(scripted, **fields):
    return await scripted.client.start_workflow(
        "RecoverEtcd",
        {"user_cluster": "user-cluster-1", **fields},
        id=f"recover-etcd.{uuid.uuid4().hex}",
        task_queue=scripted.queue,
        result_type=ReplacementResult,
    )


async def ended(scripted, **fields):
    """Run a recovery, approve it unless it is a dry run, and return its result."""
    scripted.script.calls.clear()
    run = await start_recovery(scripted, **fields)
    if not fields.get("dry_run"):
        await asked(run, "approval")
        await run.execute_update("approve", {"approver": "ann", "confirm": "kube-etcd"})
    try:
        return await in_time(run.result())
    except WorkflowFailureError as error:
        return ReplacementResult.model_validate(error.cause.details[0])
