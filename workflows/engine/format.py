"""Writes the format number into a run's history, and keeps the history of another format from being replayed."""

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
