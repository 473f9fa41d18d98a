"""The cases of the run that replaces the failed replicas of many etcd clusters."""

import asyncio

from temporalio.exceptions import ApplicationError, ChildWorkflowError

from replace_etcd.models.failed_replicas import ReplicaEvent, RunningReplacements
from replace_etcd.models.notice import WaitReason
from replace_etcd.models.request import SignedReason
from replace_etcd.models.reset import ResetExamined
from replace_etcd.models.result import Outcome, ReplacementResult
from replace_etcd.models.steps import ApprovalChecked
from replace_etcd.models.survey import Replacement
from tests.support.scripted.script import TARGET
from tests.unit.wiring.in_memory_temporal import person, planned, request, results, without_markers
from tests.unit.wiring.runs import cases, disturbed_by
from tests.unit.wiring.situations.cluster import NAMESPACE, REPLICA
from tests.unit.wiring.situations.replacement_runs import REFUSES, dead, moves, plan_with, preflight
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, target
from workflows.replace_failed_replicas import ReplaceFailedReplicas


def surveyed(*namespaces, **fields):
    def etcd(namespace):
        failed = [Named("", pod=REPLICA, node="node-2")]
        return Named(
            "",
            **{
                "namespace": namespace,
                "name": "kube-etcd",
                "not_healthy": failed,
                "replacement": Replacement.POSSIBLE,
            }
            | fields,
        )

    return Named("", etcds=[*map(etcd, namespaces)], cluster=None, not_seen=[])


def child_ends(outcome):
    def end(*_):
        result = ReplacementResult(outcome=outcome, user_cluster=NAMESPACE)
        if outcome is Outcome.REPLACED:
            return result
        error = ChildWorkflowError(
            "failed",
            namespace="",
            workflow_id="",
            run_id="",
            workflow_type="",
            initiated_event_id=1,
            started_event_id=2,
            retry_state=None,
        )
        raise error from ApplicationError("it went wrong", result)

    return end


async def child_holds(run, child):
    run.instance.replica_told(ReplicaEvent(run_id=child.id, event=WaitReason.HELD))
    return await asyncio.sleep(60, child_ends(Outcome.REPLACED)())


def fleet(run):
    run.workflow, run.target, run.request = ReplaceFailedReplicas, TARGET, {"at_once": 2}
    run.results = {
        "survey_etcd": surveyed("a", "b", "c"),
        "find_running_replacements": RunningReplacements(),
        "examine_reset": ResetExamined(),
        "preflight": preflight,
        "ReplaceEtcdReplica": child_ends(Outcome.REPLACED),
    }


def first_child(result):
    return results(ReplaceEtcdReplica=InTurn(result, child_ends(Outcome.REPLACED)))


CASES = cases(
    "fleet",
    fleet,
    sweeps=[],
    also={
        "a dry run": [request(dry_run=True)],
        "it is declined": [person("decline")],
        "nobody approves": [person("nothing")],
        "it is cancelled": [person("cancel")],
        "it is reset": [person("reset")],
        "the approver is not verified": [
            results(
                find_running_replacements=RunningReplacements(needs_verified_approval=True),
                check_approval=ApprovalChecked(),
            )
        ],
        "two etcds share a namespace": [results(survey_etcd=surveyed("a", "a", "b"))],
        "one is being replaced already": [
            results(
                find_running_replacements=RunningReplacements(
                    run_ids={"a": "1"}, replicas={"a": REPLICA, "b": "other-0"}
                )
            )
        ],
        "all need a restore": [
            results(survey_etcd=surveyed("a", replacement=Replacement.RESTORE, failure=None, why="no quorum"))
        ],
        "a plan refuses": [results(preflight=InTurn(REFUSES, preflight))],
        "a plan refuses a member that serves again": [
            results(
                preflight=InTurn(REFUSES, preflight),
                survey_etcd=InTurn(surveyed("a", "b"), surveyed("a", not_healthy=[])),
            )
        ],
        "a replica is on another node": [
            request(node="node-2"),
            results(preflight=InTurn(plan_with(node="node-3"), preflight)),
        ],
        "one volume is free": [moves, planned(free_volumes=["pv-9"])],
        "one is left incomplete": [request(at_once=1), first_child(child_ends(Outcome.LEFT_INCOMPLETE))],
        "one is left incomplete, and the others follow": [
            request(at_once=1),
            first_child(child_ends(Outcome.LEFT_INCOMPLETE)),
            person("approve", "retry"),
        ],
        "too many are rolled back": [
            request(at_once=1, max_refused=1),
            first_child(child_ends(Outcome.ROLLED_BACK)),
        ],
        "one holds": [first_child(child_holds)],
        "the node is off": [dead, person("approve", "off")],
        "the node is back": [dead, person("approve", "retry")],
        "nobody knows about the node": [dead],
        "the volumes are bound to a dead node": [dead, target(volume_can_move=False)],
        "it is cancelled while one runs": [
            request(at_once=1),
            first_child(disturbed_by("cancel", child_ends(Outcome.REPLACED))),
        ],
        "it is reset while one runs": [
            request(at_once=1),
            first_child(disturbed_by("reset", child_ends(Outcome.REPLACED))),
        ],
        "a reset has forgotten a cancellation": [
            request(at_once=1),
            first_child(disturbed_by("reset", child_ends(Outcome.REPLACED))),
            results(examine_reset=ResetExamined(stop=SignedReason(by="ann"))),
        ],
        "one holds, and the others follow": [first_child(child_holds), person("approve", "retry")],
        "release 0.8.0 is abandoned while one holds": [
            first_child(child_holds),
            without_markers("an-abandoned-run-is-no-success"),
        ],
        "it is abandoned at a dead node after a replacement": [
            results(
                preflight=InTurn(
                    preflight, plan_with(node_ready=False, node_lease="then", volume_can_move=True)
                )
            )
        ],
        "the answer is for a hold": [person("retry")],
        "two nodes are dead": [
            dead,
            person("off"),
            results(preflight=InTurn(plan_with(node="node-3"), preflight)),
        ],
        "one is rolled back, and the others follow": [
            request(at_once=1, max_refused=1),
            first_child(child_ends(Outcome.ROLLED_BACK)),
            person("approve", "retry"),
        ],
        "each failure is asked about": [
            request(at_once=1),
            results(ReplaceEtcdReplica=child_ends(Outcome.LEFT_INCOMPLETE)),
            person("approve", "retry", "abandon"),
        ],
    },
)
