"""A replacement that a released worker has begun can be continued by this code.

Each history is replayed in Temporal's sandbox, which also rejects calls that are not deterministic. The activities are
scheduled with at least the fields that they had, and the workflow ends as it did.
"""

import copy
import importlib
import json
from dataclasses import dataclass, replace

import pytest
from temporalio import workflow
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.converter import StorageDriverStoreContext
from temporalio.exceptions import ApplicationError
from temporalio.worker import Interceptor, Replayer, WorkflowInboundInterceptor, WorkflowOutboundInterceptor
from temporalio.worker.workflow_sandbox import SandboxedWorkflowRunner

from replace_etcd.temporal.encryption import Encryption, data_converter
from replace_etcd.temporal.encryption_keys import KeyFile
from tests.support.releases.kept import (
    KEY_FILE,
    RELEASES,
    attributes,
    features,
    histories_of,
)
from tests.support.releases.names import changes

pytestmark = [pytest.mark.tier("ci"), pytest.mark.timeout(600)]

WORKFLOWS = {
    "ReplaceEtcdReplica": "workflows.replace_etcd_replica",
    "RestoreInterruptedReplacement": "workflows.restore_interrupted",
    "DiagnoseWorker": "workflows.inspections",
    "DeliverAudit": "workflows.engine.delivery",
    "ReplaceFailedReplicas": "workflows.replace_failed_replicas",
    "DiscoverEtcd": "workflows.inspections",
    "SurveyEtcd": "workflows.inspections",
    "RecoverEtcd": "workflows.recover_etcd",
}
ACTIONS = ("restore", "from_snapshot", "undo", "delete_old_data", "addition")
OUTCOMES = ("planned", "replaced", "refused", "declined", "rolled_back", "left_incomplete")
FEATURES_OF_0_1 = {
    *(f"ReplaceEtcdReplica {end}" for end in (*OUTCOMES, "canceled", "terminated", "InvalidInput")),
    *(f"{name} completed" for name in ("RestoreInterruptedReplacement", "DiagnoseWorker", "DeliverAudit")),
}
FEATURES_OF_0_2 = FEATURES_OF_0_1 | {
    *(f"ReplaceFailedReplicas {end}" for end in (*OUTCOMES, "cancelled")),
    *("DiscoverEtcd completed", "SurveyEtcd completed"),
    "activity release_volume_claim",  # --new-volume
    *("binary/encrypted", "binary/zlib"),
}
RECOVERY_ENDS = ("planned", "recovered", "refused", "declined", "canceled", "terminated")
FEATURES_OF_0_3 = (FEATURES_OF_0_2 - {"binary/encrypted", "binary/zlib"}) | {
    *(f"RecoverEtcd {action} {end}" for action in ACTIONS for end in RECOVERY_ENDS),
    *(
        f"RecoverEtcd {action} {end}"
        for action in ACTIONS
        for end in ("rolled_back", "left_incomplete")
        if action != "delete_old_data"  # it has nothing to roll back
    ),
    "RecoverEtcd InvalidInput",
    "activity note_recovery_reason",  # a hold
    "activity renew_lost_volumes",  # a lost node
    "activity take_over_recovery",  # the janitor
}
IN_PLACE = (
    "hold_failed_pod",
    "remove_other_members",
    "run_learner",
    "hand_over_member",
    "release_failed_pod",
)
FEATURES_OF_0_4 = FEATURES_OF_0_2 | FEATURES_OF_0_3 | {f"activity {name}" for name in IN_PLACE}
SINCE_0_5 = ("create_learner_pod", "try_new_volume", "copy_snapshot", "start_held_back_pods")
FEATURES_OF_0_5 = FEATURES_OF_0_4 | {f"activity {name}" for name in SINCE_0_5}
REPAIRS = ("change_template", "restart_member", "compact_history", "defragment_member", "resume_rollouts")
FEATURES_OF_0_6 = FEATURES_OF_0_5 | {
    *(f"activity {name}" for name in REPAIRS),
    *("ReplaceEtcdReplica needs_approval", "RecoverEtcd needs_verified_approval"),
}
PROCEDURES = (
    *("restore", "undo", "delete_old_data", "add_members", "start_pods"),
    *("update_peer_urls", "set_password", "free_space", "change_template"),
)
FEATURES_OF_0_7 = FEATURES_OF_0_6 | {
    *(f"activity {name}" for name in ("confirm_recovery_plan", "examine_reset", "search_for_earlier_data")),
    *(f"RecoverEtcd procedure {name}" for name in PROCEDURES),
    *("ReplaceEtcdReplica healers", "RecoverEtcd healers"),
}
FEATURES_SINCE_0_8 = FEATURES_OF_0_7 | {
    *(f"{name} patch a-reset-restarts-the-run" for name in ("ReplaceEtcdReplica", "RecoverEtcd")),
    *(f"{name} advice in parts" for name in ("ReplaceEtcdReplica", "RecoverEtcd")),
    "ReplaceFailedReplicas patch the-approval-follows-a-reset",
    "ReplaceEtcdReplica patch an-approval-covers-effects",
    "ReplaceEtcdReplica patch the-copy-yields-to-the-learner",
}
FEATURES = {
    "0.1.0": FEATURES_OF_0_1,
    "0.2.0": FEATURES_OF_0_2,
    "0.3.0": FEATURES_OF_0_3,
    "0.4.0": FEATURES_OF_0_4,
    "0.5.0": FEATURES_OF_0_5,
    "0.6.0": FEATURES_OF_0_6,
    "0.7.0": FEATURES_OF_0_7,
}


class Replay(Interceptor):
    """Notes the activities that a replay schedules, and how it ends."""

    run_id = ""

    def begin(self, history):
        resets = [each.new_run_id for each in attributes(history, "workflow_task_failed") if each.new_run_id]
        self.run_id = resets[-1] if resets else history.run_id
        self.inputs, self.task_queue, self.end, self.in_sandbox = [], "", None, False

    def workflow_interceptor_class(self, input):
        replay = self

        class Outbound(WorkflowOutboundInterceptor):
            def start_activity(self, input):
                replay.inputs.append(input)
                return super().start_activity(input)

        class Inbound(WorkflowInboundInterceptor):
            def init(self, outbound):
                super().init(Outbound(outbound))

            async def execute_workflow(self, input):
                replay.task_queue = workflow.info().task_queue
                replay.in_sandbox = workflow.unsafe.in_sandbox()
                try:
                    replay.end = await super().execute_workflow(input)
                except ApplicationError as error:
                    replay.end = error
                    raise
                return replay.end

        return Inbound


@dataclass(frozen=True)
class Sandbox(SandboxedWorkflowRunner):
    """Temporal's sandbox with its default restrictions.

    The SDK enters the sandbox several times for each payload to ask for its context, which costs more than the workflow
    itself. Our codec decodes without a context, so these questions are answered outside.

    The SDK would replay a reset run under the id from before the reset. A worker knows the run by its new id.
    """

    replay: Replay | None = None

    def create_instance(self, det):
        instance = super().create_instance(replace(det, info=replace(det.info, run_id=self.replay.run_id)))
        instance.get_serialization_context = lambda _: None
        instance.get_external_store_context = lambda _: StorageDriverStoreContext(target=None)
        return instance


async def replayed(histories, codec):
    """Each history with the error of its replay, if there was one, and the `Replay`."""
    replay = Replay()

    async def one_by_one():
        for history in histories:
            replay.begin(history)
            yield history

    replayer = Replayer(
        workflows=[getattr(importlib.import_module(module), name) for name, module in WORKFLOWS.items()],
        data_converter=data_converter(codec, encrypts=False),
        interceptors=[replay],
        workflow_runner=Sandbox(replay=replay),
        debug_mode=True,  # otherwise a task that takes 2 s on a busy machine counts as a deadlock
        build_id="any",  # without one the SDK reads every module to compute it
    )
    async with replayer.workflow_replay_iterator(one_by_one()) as results:
        async for result in results:
            yield result.history, result.replay_failure, replay


def changed_inputs(history, replay, codec):
    """What a released activity would miss, and errors that are retried now and were not."""
    (started,) = attributes(history, "workflow_execution_started")
    resets = [each for each in history.events if each.workflow_task_failed_event_attributes.new_run_id]
    last_reset = resets[-1].event_id if resets else 0
    for released in attributes(history, "activity_task_scheduled"):
        name, now = released.activity_type.name, replay.inputs[int(released.activity_id) - 1]
        queue = released.task_queue.name.removeprefix(started.task_queue.name)
        if (now.task_queue or replay.task_queue).removeprefix(replay.task_queue) != queue:
            yield f"{name} is scheduled on {now.task_queue}"
        # A run that was reset sends all events again, unlike the run that has written this part of its history.
        if name != "append_audit_events" or released.workflow_task_completed_event_id >= last_reset:
            yield from changes(needed(name, decoded(released.input, codec)), encoded(now.args), name)
        final = now.retry_policy.non_retryable_error_types if now.retry_policy else None
        for error in set(released.retry_policy.non_retryable_error_types) - set(final or []):
            yield f"{name} is retried after {error}"


def needed(name, given):
    """What a released activity was given, without the values that it takes for granted if they are left out."""
    if name == "preflight":
        granted = [("drain", "node"), ("pod_disruption_budget", "delete"), ("delete_emptydir_data", True)]
        return [{field: value for field, value in given[0].items() if (field, value) not in granted}]
    return given


def changed_end(history, replay, codec):
    """What a released client would miss."""
    for completed in attributes(history, "workflow_execution_completed"):
        yield from changes(decoded(completed.result, codec), encoded([replay.end]), "result")
    for failed in attributes(history, "workflow_execution_failed"):
        released = failed.failure.application_failure_info
        if isinstance(replay.end, ApplicationError) and replay.end.type == released.type:
            yield from changes(decoded(released.details, codec), encoded(replay.end.details), "details")
        else:
            yield f"it ended with {replay.end!r}, not with {released.type}"


def decoded(payloads, codec):
    return [json.loads(codec.decrypt(payload).data or "null") for payload in payloads.payloads]


def encoded(values):
    """As they would be in a history."""
    payloads = pydantic_data_converter.payload_converter.to_payloads(list(values))
    return [json.loads(payload.data or "null") for payload in payloads]


@pytest.fixture(scope="module")
def histories():
    return {release: histories_of(release) for release in RELEASES}


@pytest.fixture
def codec(tmp_path):
    """It reads encrypted, compressed and plain payloads, as that of a worker with the key does."""
    (tmp_path / "keys").write_text(KEY_FILE)
    return Encryption(KeyFile(tmp_path / "keys"))


@pytest.mark.parametrize("release", RELEASES)
def test_there_is_a_history_of_every_outcome_workflow_and_encoding(histories, release):
    wanted = FEATURES.get(release, FEATURES_SINCE_0_8)
    assert wanted - set().union(*map(features, histories[release].values())) == set()


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # by a run that was terminated
@pytest.mark.parametrize("release", RELEASES)
async def test_each_history_replays_in_the_sandbox_with_the_same_inputs_and_result(histories, release, codec):
    names, wrong = [*histories[release]], {}
    async for history, error, replay in replayed(histories[release].values(), codec):
        name = names.pop(0)
        if error:
            wrong[name] = [error]
        elif not replay.in_sandbox:
            wrong[name] = ["the workflow did not run in the sandbox"]
        elif found := [*changed_inputs(history, replay, codec), *changed_end(history, replay, codec)]:
            wrong[name] = found
    assert (wrong, names) == ({}, [])


async def test_each_change_is_named(histories, codec):
    """Of two activities in the other order, another error, an error that was final, and missing fields."""
    released = next(
        each for each in histories[RELEASES[0]].values() if "ReplaceEtcdReplica rolled_back" in features(each)
    )
    swapped, other = copy.deepcopy(released), copy.deepcopy(released)
    first, second, *_ = (input.activity_type for input in attributes(swapped, "activity_task_scheduled"))
    first.name, second.name = second.name, first.name
    async for _, error, _ in replayed([swapped], codec):
        assert isinstance(error, workflow.NondeterminismError)

    (failed,) = attributes(other, "workflow_execution_failed")
    failed.failure.application_failure_info.type = "Reverted"
    input, *_ = attributes(other, "activity_task_scheduled")
    input.retry_policy.non_retryable_error_types.append("Changed")
    async for _, error, replay in replayed([other], codec):
        assert error is None
        assert [line.rpartition(" ")[2] for line in changed_end(other, replay, codec)] == ["Reverted"]
        assert f"{input.activity_type.name} is retried after Changed" in changed_inputs(other, replay, codec)
        replay.inputs[0].args = [{}]
        assert [line for line in changed_inputs(other, replay, codec) if line.endswith("is missing")]
