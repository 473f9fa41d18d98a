"""Keeps a run's history replayable: by a worker of its own format only, and with its workflow tasks apart."""

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models.workflow_format import FORMAT, MARKER_PREFIX


class OtherFormat(Exception):
    """Fails only the workflow task, so the run stays open and does nothing."""


def state_format() -> None:
    """Begin a run. Every workflow calls this first.

    Unlike a memo, a marker is neither set by a client nor inherited by a continue-as-new. And a worker that does not
    know the marker cannot replay the history.
    """
    if not workflow.patched(f"{MARKER_PREFIX}{FORMAT}"):
        raise OtherFormat(
            "another release of replace-etcd has begun this run; `replace-etcd doctor` says more"
        )


def mark_task() -> None:
    """Give the current workflow task a command that has no effect: the removal of a memo that does not exist.

    During a replay, Temporal's SDK takes a task without commands for a heartbeat and merges it with the next task,
    which can reorder an activity's result and an update (temporalio/sdk-core, worker/workflow/history_update.rs).
    """
    workflow.upsert_memo({"task": None})
