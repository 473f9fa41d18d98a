"""The cases of the run that replaces the failed replicas of many etcd clusters."""

import asyncio

from temporalio.exceptions import ApplicationError, ChildWorkflowError

from replace_etcd.models.failed_replicas import (
    Continued,
    FailedReplica,
    ReplacementEnded,
    ReplicaEvent,
    RunningReplacements,
    Stage,
)
from replace_etcd.models.failure import Failure
from replace_etcd.models.notice import WaitReason
from replace_etcd.models.request import Approval, SignedReason
from replace_etcd.models.reset import ResetExamined
from replace_etcd.models.result import Outcome, ReplacementResult
from replace_etcd.models.steps import ApprovalChecked
from replace_etcd.models.survey import Replacement
from tests.support.scripted.script import TARGET
from tests.unit.wiring.in_memory_temporal import person, planned, request, results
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

    return Named("", etcds=[*map(etcd, namespaces)], cluster=None, not_seen=[], is_incomplete=False)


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


def continued(*stages):
    """The run has continued as new, with one replica at each of these stages."""

    def given(run):
        rows = [
            FailedReplica(user_cluster=name, stateful_set="kube-etcd", replica=REPLICA, stage=stage)
            for name, stage in zip("abc", stages, strict=False)
        ]
        run.arguments = [Continued(replicas=rows, approved=Approval(approver="ann"))]

    return given


def child_tells(event):
    async def child(run, child):
        run.instance.replica_told(ReplicaEvent(run_id=child.id, event=event))
        return await asyncio.sleep(60, child_ends(Outcome.REPLACED)())

    return child


child_holds = child_tells(WaitReason.HELD)
LOST = plan_with(node_ready=False, node_lease="then", volume_can_move=True)
ROLLED_BACK = child_ends(Outcome.ROLLED_BACK)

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
        "only that one is not replaced": [
            results(
                find_running_replacements=RunningReplacements(run_ids={"a": "1"}, replicas={"a": REPLICA})
            )
        ],
        "all need a restore": [
            results(
                survey_etcd=surveyed("a", replacement=Replacement.RESTORE, failure=Failure(cause="no quorum"))
            )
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
        "it is abandoned at a dead node after a replacement": [results(preflight=InTurn(preflight, LOST))],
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
        "each rollback is asked about once": [
            request(at_once=1, max_refused=1),
            first_child(ROLLED_BACK),
            person("approve", "retry", "abandon"),
        ],
        "nobody answers a hold": [
            request(at_once=1, max_refused=1),
            first_child(ROLLED_BACK),
            person("approve", "nothing"),
        ],
        "a hold gets two answers": [
            request(at_once=1, max_refused=1),
            first_child(ROLLED_BACK),
            person("approve", "abandon & retry"),
        ],
        "it is approved by signal": [person("approve, by signal")],
        "the plans get two answers": [person("decline & approve")],
        "a reset repeats the approval": [
            person("only the run ID shows a reset & approve"),
            results(examine_reset=ResetExamined(stop=SignedReason(by="ann"))),
        ],
        "a child waits for an approval": [first_child(child_tells(WaitReason.WAITING_FOR_APPROVAL))],
        "the node is confirmed with the approval": [dead, person("approve & off")],
        "the node is confirmed twice": [dead, person("approve", "off & off")],
        "the node is confirmed before all plans are made": [
            dead,
            results(preflight=InTurn(preflight, disturbed_by("off", preflight, seconds=9), preflight)),
        ],
        "the node of only one replica is off": [
            results(preflight=InTurn(LOST, preflight)),
            person("off & approve"),
        ],
        "two nodes are dead, and the plans are approved": [
            dead,
            results(preflight=InTurn(plan_with(node="node-3"), preflight)),
        ],
        "the node is confirmed while another replica is replaced": [
            results(preflight=InTurn(preflight, LOST)),
            first_child(disturbed_by("off", child_ends(Outcome.REPLACED))),
        ],
        "the replicas of a dead node get new volumes": [
            dead,
            target(volume_can_move=False),
            moves,
            person("approve", "off"),
        ],
        "one holds, and one retry is enough for all others": [
            results(survey_etcd=surveyed("a", "b", "c", "d")),
            first_child(child_holds),
            person("approve", "retry"),
        ],
        "it continues as new after the approval": [continued(Stage.PLANNED)],
        "it continues as new, and a running child fails": [
            request(at_once=1),
            continued(Stage.RUNNING, Stage.PLANNED),
            results(wait_for_replacement=ReplacementEnded(outcome=Outcome.LEFT_INCOMPLETE)),
        ],
    },
)
