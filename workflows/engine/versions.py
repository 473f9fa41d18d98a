"""The patch markers of the workflows, by the release that has brought them.

A predicate that is called outside a replay returns true, and writes its marker into the history. In a replay it returns
whether the history has the marker, so it is false for a history from before its change. `first_task_is_reset` and
`approval_follows_a_reset` use that to store a fact: outside a replay, `resets.py` calls them only after a reset.

Where a predicate is called is part of the history, too. Do not move a call, or reorder the operands around one.
docs/contributors/extending.md#patch-markers says when a change needs a marker.
"""

from collections.abc import Callable

from temporalio import workflow


def _patch(patch_id: str) -> Callable[[], bool]:
    return lambda: workflow.patched(patch_id)


def _deprecated_patch(patch_id: str) -> Callable[[], None]:
    return lambda: workflow.deprecate_patch(patch_id)


# Release 0.1.0. Every release writes these markers, so their old branches are gone. The calls stay, because a marker
# is a command, and the stored histories have it at that point.
mark_earlier_changes_inherited = _deprecated_patch("nothing-begun-is-forgotten")
"""Mark that the run takes responsibility for what earlier runs have changed or sent."""
mark_left_alarm_disarmed = _deprecated_patch("disarm-left-alarm")
"""Mark that a resumed run first disarms the alarm of the removed member."""
mark_watchdog_during_node_hold = _deprecated_patch("guard-while-a-node-is-waited-for")
"""Mark that a reverted edit of the StatefulSet is repeated while the run waits for a failed node."""
mark_approval_survives_a_recovered_node = _deprecated_patch("a-node-that-is-back-is-no-change")
"""Mark that an approval stays valid when the failed node becomes Ready again."""
mark_early_answer_deferred = _deprecated_patch("told-after-the-start")
"""Mark that an answer which arrives before the run's start event is audited after that event."""
mark_command_after_background_task = _deprecated_patch("every-end-leaves-a-command")
"""Mark that the end of a background task, or a cancellation, is followed by a command.

A workflow task without a command can be replayed in another order; `StepRunner._publish` has the details.
"""
mark_unchanged_phase_not_upserted = _deprecated_patch("phase-is-told-once")
"""Mark that the search attribute of the phase is not upserted again when a step begins."""

# Release 0.2.0
second_removal_is_known = _patch("a-member-is-removed-in-its-turn")
"""Whether the run notices that its member failed after another member's removal, which rules out a rollback."""
second_removal_keeps_the_budget = _patch("the-budget-stays-after-a-removal")
"""Whether the strict PodDisruptionBudget stays while a second member is evicted."""
second_removal_ignores_a_stop = _patch("no-way-back-is-finished")
"""Whether a run that can no longer roll back removes the member although a stop was requested."""
node_is_checked_after_the_lock = _patch("a-node-may-be-lost-while-it-is-waited-for")
"""Whether the run notices a node that failed while the run waited for the node's lock."""
new_node_is_shared = _patch("the-new-node-is-shared")
"""Whether replicas that moved to a new volume use their new node without its lock."""
approval_survives_a_deleted_node = _patch("a-node-may-be-deleted")
"""Whether an approval stays valid when the failed node is deleted from Kubernetes."""
approval_survives_a_moved_pod = _patch("a-pod-that-moved-is-no-change")
"""Whether an approval stays valid when the run itself has let the pod start on another node."""
abandon_is_asked_once = _patch("abandon-is-said-once")
"""Whether `abandon`, as the answer about a failed node, also ends the hold that follows."""

# Release 0.3.0
moved_pod_is_awaited = _patch("a-moved-pod-is-awaited")
"""Whether the run waits for the container of a pod that has left a dead node, and not only for its new node."""
signals_are_answers = _patch("signals-are-answers")
"""Whether a signal answers a question; it was ignored before."""
plan_of_an_alert_is_announced = _patch("a-plan-of-an-alert-is-announced")
"""Whether a plan that an alert has made sends a notification."""
state_fits_a_payload = _patch("the-state-fits-a-payload")
"""Whether the run of many replicas leaves out the replicas for which its state has no room."""

# Release 0.4.0
recovery_repeats_its_checks = _patch("a-recovery-looks-again")
"""Whether a recovery repeats its checks before it continues a switch after a hold or an interruption."""
recovery_observes_members = _patch("a-recovery-observes-its-members")
"""Whether a recovery reads the members' nodes and claims again after a hold or an interruption."""
undo_confirms_old_data = _patch("an-undo-looks-again")
"""Whether an undo checks after its approval that every volume still has the old data."""
procedure_is_chosen = _patch("a-procedure-is-chosen")
"""Whether the preflight may choose the procedure in place."""
budget_is_never_deleted = _patch("the-budget-is-never-deleted")
"""Whether the runbook makes the PodDisruptionBudget strict and deletes the pod; it deleted the budget before."""
members_are_handed_over = _patch("members-are-handed-over")
"""Whether the members that a recovery adds run in learner Pods, until all of them are voters."""

# Release 0.5.0
etcd_has_watchdog = _patch("the-etcd-is-looked-after")
"""Whether a run in place creates the survivors' held-back pods, and notices a deletion of the etcd."""
learner_pod_comes_first = _patch("the-learner-pod-comes-first")
"""Whether the learner Pod starts before the removal, and does the utility Pod's work."""
new_volume_is_tried = _patch("a-new-volume-is-tried")
"""Whether a member's new volume is bound and mounted before the member is removed."""

# Release 0.6.0
every_answer_is_verified = _patch("every-answer-is-verified")
"""Whether a worker that insists on verified approvals also verifies `retry` and `confirm_node_down`."""

# Release 0.7.0
volumes_are_searched = _patch("volumes-are-searched")
"""Whether a repair searches the volumes of members that have found no data."""
quota_replaces_defragmentation = _patch("a-higher-quota-replaces-a-defragmentation")
"""Whether a repair raises the quota if a defragmentation would endanger a member."""
plan_is_confirmed = _patch("an-approval-is-for-one-plan")
"""Whether the engine plans again before the first step after a wait for a person, or after a reset."""
reset_is_examined = _patch("a-reset-is-examined")
"""Whether a run that was reset searches the discarded history for an `abort` or a cancellation, and obeys it."""

# Release 0.8.0
reset_restarts_the_run = _patch("a-reset-restarts-the-run")
"""Whether a run that was reset leaves its procedure, and starts again from what it observes."""
first_task_is_reset = _patch("the-first-task-is-reset")
"""Whether the run was reset to its first task. After a later reset, that task is replayed without the marker."""
approval_follows_a_reset = _patch("the-approval-follows-a-reset")
"""Whether the run of many replicas has got its approval after a reset."""
approval_covers_effects = _patch("an-approval-covers-effects")
"""Whether a replacement compares the effects of two plans, and not the fields of their targets."""
copy_yields_to_the_learner = _patch("the-copy-yields-to-the-learner")
"""Whether the copy of the snapshot to the worker is stopped while the learner catches up."""

# Release 0.9.0
abandoned_run_is_no_success = _patch("an-abandoned-run-is-no-success")
"""Whether the outcome of the run of many replicas also counts a child on hold, and the replicas that never started."""
abandon_beats_confirmation = _patch("an-abandon-beats-a-confirmation")
"""Whether `abandon` counts although somebody has confirmed at the same moment that the node is off."""

# Release 0.10.0
members_are_compared_in_full = _patch("members-are-compared-in-full")
"""Whether a replacement in a large etcd compares all data of the members before it deletes the old data."""
other_run_is_no_success = _patch("another-run-is-no-success")
"""Whether the run of many replicas is refused if it has left a replica to another run, earlier or later."""
