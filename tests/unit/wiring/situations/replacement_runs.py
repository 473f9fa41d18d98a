"""A replacement's workflow with the usual result of each step, and the variations that several cases share."""

from replace_etcd.models import changed
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import DrainedPod, Resume
from replace_etcd.models.steps import (
    PreflightResult,
    RemovalSettled,
    SnapshotTaken,
    UtilityPodReady,
)
from tests.support.scripted.script import BACKUP, PLAN, REFUSING, TARGET, Script
from tests.unit.wiring.in_memory_temporal import ENDLESS, Fails, meanwhile, person, planned, request, results
from tests.unit.wiring.runs import examine_reset
from tests.unit.wiring.situations.cluster import NAMESPACE, REPLICA, SNAPSHOT
from tests.unit.wiring.world import both, target
from workflows.replace_etcd_replica import ReplaceEtcdReplica


def preflight(run, _):
    """Plan from what the steps have done so far."""
    now, resume = run.target, run.plan.get("resume")
    if now.volume_to_leave and "release_volume_claim" in run.done:
        now = changed(now, volume_to_leave="", node="node-4", node_ready=True, has_moved=True)
    if "delete_pod_of_dead_node" in run.done and not now.volume_to_leave:
        now = changed(now, node="node-4", node_ready=True, pod_uid="uid-moved")
    if "verify_replacement" in run.done and now.other_members:
        now = changed(now.each_replica[1], other_members=[], follows_earlier_removal=True, is_removed=True)
        return PreflightResult(
            plan=changed(
                PLAN,
                target=now,
                for_steps=run.plan.get("for_steps", {}),
                resume=Resume(step=Phase.CLEANING, why=""),
            )
        )
    for step, phase in {
        "remove_member": Phase.CLEANING,
        "clean_data_directory": Phase.ADDING,
        "add_member": Phase.REJOINING,
    }.items():
        if step in run.done:
            now, resume = (
                changed(now, is_removed=True),
                Resume(step=phase, why="", new_member_id="b2" if step == "add_member" else None),
            )
    return PreflightResult(plan=changed(PLAN, **run.plan | {"target": now, "resume": resume}))


def plan_with(plan=None, /, **changes):
    def result(run, input):
        found = preflight(run, input).plan
        return PreflightResult(
            plan=changed(found, **{"target": changed(found.target, **changes)} | (plan or {}))
        )

    return result


def replacement(run):
    run.workflow, run.target = ReplaceEtcdReplica, TARGET
    run.request = {"user_cluster": NAMESPACE, "failed_replica": REPLICA}
    run.plan = {
        "silent_seconds": 5.0,
        "drained": [
            DrainedPod(namespace="web", name="app", uid="1", evict=True),
            DrainedPod(namespace="web", name="agent", uid="2", evict=False),
        ],
    }
    run.results = Script().answers | {
        "preflight": preflight,
        "examine_reset": examine_reset,
        "take_snapshot": SnapshotTaken(snapshot=SNAPSHOT),
        "copy_snapshot": SnapshotTaken(snapshot=SNAPSHOT),
        "settle_removal": lambda run, _: RemovalSettled(
            may_be_sent="remove_member" in run.steps, is_removed="remove_member" in run.done
        ),
        **dict.fromkeys(("stand_guard", "look_after_etcd", "let_survivors_start"), ENDLESS),
    }


def resumes(phase, **fields):
    is_removed = phase is not Phase.PROTECTING
    return both(
        planned(resume=Resume(step=phase, why="", previous_run_ids=["earlier"], backup=BACKUP, **fields)),
        target(is_removed=is_removed),
    )


REFUSES = PreflightResult(plan=REFUSING)
in_place = target(in_place=True, service_to_widen="kube-etcd")
dead = target(node_ready=False, node_lease="then", volume_can_move=True)
moves = both(
    request(new_volume=True), target(volume_to_leave="pv-1", trial_claim="next", utility_node="node-1")
)
RESUMED = {
    "it resumes before the removal": [resumes(Phase.PROTECTING)],
    "it resumes before the removal, and fails": [resumes(Phase.PROTECTING), meanwhile(take_snapshot=Fails())],
    "it resumes the wipe, with an alarm": [resumes(Phase.CLEANING, alarm_stands=True)],
    "it resumes the wipe, and fails": [resumes(Phase.CLEANING), meanwhile(clean_data_directory=Fails())],
    "it resumes the addition": [resumes(Phase.ADDING)],
    "it resumes with the new member": [resumes(Phase.REJOINING, new_member_id="b2")],
    "the wipe fails, and is retried": [meanwhile(clean_data_directory=Fails()), person("retry")],
    "the removal gives no answer": [meanwhile(remove_member=Fails("OutcomeUnknown"))],
    "the old data is kept": [
        target(keeps_old_data=True),
        results(
            **dict.fromkeys(
                ("create_utility_pod", "create_learner_pod"), UtilityPodReady(uid="1", keeps_history=True)
            )
        ),
    ],
}


def sweep(run):
    run.request.clear()
