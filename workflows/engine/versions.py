"""The patch markers of the workflows, by the release that has brought them.

Each predicate is true in a new run, and false while a history from before its change is replayed. Where a predicate is
called is part of the history, too. Do not move a call, or reorder the operands around one.
docs/contributors/extending.md#patch-markers says when a change needs a marker.
"""

from temporalio import workflow

# Release 0.1.0. Every released history has these markers, so their old branches are gone.


def mark_earlier_changes_inherited() -> None:
    """Mark that the run takes responsibility for what earlier runs have changed or sent."""
    workflow.deprecate_patch("nothing-begun-is-forgotten")


def mark_left_alarm_disarmed() -> None:
    """Mark that a resumed run first disarms the alarm of the removed member."""
    workflow.deprecate_patch("disarm-left-alarm")


def mark_guard_during_node_hold() -> None:
    """Mark that a reverted edit of the StatefulSet is repeated while the run waits for a failed node."""
    workflow.deprecate_patch("guard-while-a-node-is-waited-for")


def mark_approval_survives_a_recovered_node() -> None:
    """Mark that an approval stays valid when the failed node becomes Ready again."""
    workflow.deprecate_patch("a-node-that-is-back-is-no-change")


def mark_early_answer_deferred() -> None:
    """Mark that an answer which arrives before the run's start event is audited after that event."""
    workflow.deprecate_patch("told-after-the-start")


def mark_command_after_background_task() -> None:
    """Mark that the end of a background task, or a cancellation, is followed by a command (`StepRunner._publish`)."""
    workflow.deprecate_patch("every-end-leaves-a-command")


def mark_unchanged_phase_not_upserted() -> None:
    """Mark that the search attribute of the phase is not upserted again when a step begins."""
    workflow.deprecate_patch("phase-is-told-once")


# Release 0.2.0


def second_removal_is_known() -> bool:
    """Whether the run distinguishes a member that failed after an earlier removal; it cannot be rolled back."""
    return workflow.patched("a-member-is-removed-in-its-turn")


def second_removal_keeps_the_budget() -> bool:
    """Whether the strict PodDisruptionBudget stays while a second member is evicted."""
    return workflow.patched("the-budget-stays-after-a-removal")


def second_removal_ignores_a_stop() -> bool:
    """Whether a run that can no longer roll back removes the member although a stop was requested."""
    return workflow.patched("no-way-back-is-finished")


def node_is_checked_after_the_lock() -> bool:
    """Whether the run notices a node that failed while the run waited for the node's lock."""
    return workflow.patched("a-node-may-be-lost-while-it-is-waited-for")


def new_node_is_shared() -> bool:
    """Whether replicas that moved to a new volume use their new node without its lock."""
    return workflow.patched("the-new-node-is-shared")


def approval_survives_a_deleted_node() -> bool:
    """Whether an approval stays valid when the failed node is deleted from Kubernetes."""
    return workflow.patched("a-node-may-be-deleted")


def approval_survives_a_moved_pod() -> bool:
    """Whether an approval stays valid when the run itself has let the pod start on another node."""
    return workflow.patched("a-pod-that-moved-is-no-change")


def abandon_is_asked_once() -> bool:
    """Whether `abandon`, as the answer about a failed node, also ends the hold that follows."""
    return workflow.patched("abandon-is-said-once")


# Release 0.3.0


def moved_pod_is_awaited() -> bool:
    """Whether the run waits for the container of a pod that has left a dead node, and not only for its new node."""
    return workflow.patched("a-moved-pod-is-awaited")


def signals_are_answers() -> bool:
    """Whether a signal answers a question; it was ignored before."""
    return workflow.patched("signals-are-answers")


def plan_of_an_alert_is_announced() -> bool:
    """Whether a plan that an alert has made sends a notification."""
    return workflow.patched("a-plan-of-an-alert-is-announced")


def state_fits_a_payload() -> bool:
    """Whether the run of many replicas leaves out the replicas for which its state has no room."""
    return workflow.patched("the-state-fits-a-payload")


# Release 0.4.0


def recovery_repeats_its_checks() -> bool:
    """Whether a recovery repeats its checks before it continues a switch after a hold or an interruption."""
    return workflow.patched("a-recovery-looks-again")


def recovery_observes_members() -> bool:
    """Whether a recovery reads the members' nodes and claims again after a hold or an interruption."""
    return workflow.patched("a-recovery-observes-its-members")


def undo_confirms_old_data() -> bool:
    """Whether an undo checks after its approval that every volume still has the old data."""
    return workflow.patched("an-undo-looks-again")


def procedure_is_chosen() -> bool:
    """Whether the preflight may choose the procedure in place."""
    return workflow.patched("a-procedure-is-chosen")


def budget_is_never_deleted() -> bool:
    """Whether the runbook makes the PodDisruptionBudget strict and deletes the failed pod, instead of the budget."""
    return workflow.patched("the-budget-is-never-deleted")


def members_are_handed_over() -> bool:
    """Whether the members that a recovery adds run in learner Pods, until all of them are voters."""
    return workflow.patched("members-are-handed-over")


# Release 0.5.0


def etcd_is_guarded() -> bool:
    """Whether a run in place creates the survivors' held-back pods, and notices a deletion of the etcd."""
    return workflow.patched("the-etcd-is-looked-after")


def learner_pod_comes_first() -> bool:
    """Whether the learner Pod starts before the removal, and does the utility Pod's work."""
    return workflow.patched("the-learner-pod-comes-first")


def new_volume_is_tried() -> bool:
    """Whether a member's new volume is bound and mounted before the member is removed."""
    return workflow.patched("a-new-volume-is-tried")


# Release 0.6.0


def every_answer_is_verified() -> bool:
    """Whether a worker that insists on verified approvals also verifies `retry` and `confirm_node_down`."""
    return workflow.patched("every-answer-is-verified")


# Release 0.7.0


def volumes_are_searched() -> bool:
    """Whether a repair searches the volumes of members that have found no data."""
    return workflow.patched("volumes-are-searched")


def quota_replaces_defragmentation() -> bool:
    """Whether a repair raises the quota if a defragmentation would endanger a member."""
    return workflow.patched("a-higher-quota-replaces-a-defragmentation")


def plan_is_confirmed() -> bool:
    """Whether the engine plans again before the first step after a wait for a person, or after a reset."""
    return workflow.patched("an-approval-is-for-one-plan")


def reset_is_examined() -> bool:
    """Whether a run that was reset looks for the request to stop that it has forgotten."""
    return workflow.patched("a-reset-is-examined")


# Release 0.8.0


def reset_restarts_the_run() -> bool:
    """Whether a run that was reset leaves its procedure, and starts again from what it observes."""
    return workflow.patched("a-reset-restarts-the-run")


def first_task_is_reset() -> bool:
    """Whether the run was reset to its first task. After a later reset, that task is replayed without the marker."""
    return workflow.patched("the-first-task-is-reset")


def approval_follows_a_reset() -> bool:
    """Whether the run of many replicas has got its approval after a reset."""
    return workflow.patched("the-approval-follows-a-reset")


def approval_covers_effects() -> bool:
    """Whether a replacement compares the effects of two plans, and not the fields of their targets."""
    return workflow.patched("an-approval-covers-effects")


def copy_yields_to_the_learner() -> bool:
    """Whether the copy of the snapshot to the worker is stopped while the learner catches up."""
    return workflow.patched("the-copy-yields-to-the-learner")
