"""The decisions that are mutated, and the tests that have to kill their mutants."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Decision:
    functions: dict[str, str]
    """By module of `replace_etcd`, `activities` or `workflows`, patterns for the names of its functions and methods."""
    tests: list[str]
    """The files below `tests/unit`. They run without `conftest.py`."""
    has_requests: bool = False
    """Whether the modules' coroutines only send requests to the cluster, and so are not mutated."""
    cases: tuple[str, ...] = ("",)
    """Only the tests whose IDs contain one of these texts are run."""


TRANSCRIPTS = ["wiring/test_transcripts.py"]


DECISIONS = {
    "guard": Decision({"membership.stop_rules": "*"}, ["membership/test_stop_rules.py"]),
    "procedure": Decision(
        {
            "recovery.selection": "*",
            "recovery.members.plan": "may_add_members",
            "recovery.held_back": "with_held_back_pods",
            "models.recovery": "procedure_of_*",
            "stored.shapes": "with_procedure",
        },
        ["recovery/test_selection.py", "stored/test_recoveries.py"],
    ),
    "quorum": Decision({"etcd.quorum": "*"}, ["etcd/test_quorum.py"]),
    "proof": Decision(
        {"etcd.histories": "*", "etcd.raft_entries": "agrees_with"},
        ["etcd/test_histories.py", "etcd/test_history_rules.py"],
    ),
    "wipe": Decision({"replacement.preflight.history": "*"}, ["replacement/preflight/test_history.py"]),
    "budget": Decision(
        {"kubernetes.edits.disruption_budget": "*"}, ["kubernetes/test_budget_edits.py"], has_requests=True
    ),
    "flag": Decision(
        {"kubernetes.edits.stateful_set": "*"}, ["kubernetes/test_stateful_set_edits.py"], has_requests=True
    ),
    "approval": Decision(
        {"runs.approval": "*", "recovery.approval": "*"},
        ["runs/test_approval.py", "recovery/test_approval.py"],
    ),
    "sample": Decision(
        {"etcd.sample": "*"},
        ["etcd/test_sample.py", "etcd/test_sample_verdict.py"],
    ),
    "restoring": Decision(
        {
            "activities.replacement.pod_disruption_budget": "restore_* _may_lack_a_voter _recorded",
            "activities.replacement.stateful_set": "restore_flag_and_strategy _restore_*",
        },
        TRANSCRIPTS,
        cases=("[restore_",),
    ),
    "removing": Decision(
        {
            "activities.replacement.etcd_members": (
                "remove_member _accept_* _must_* _check_* _send_* _is_first_* _phase_* _not_*"
            )
        },
        TRANSCRIPTS,
        cases=("[remove_member:",),
    ),
    "wiping": Decision(
        {"activities.replacement.data_directory": "clean_data_directory *must_* _beginning_of_log"},
        TRANSCRIPTS,
        cases=("[clean_data_directory:",),
    ),
    "approving": Decision(
        {
            "workflows.replacement.planning": (
                "why_not_covered _placed_like wait_for_approval follow_approval_policy plan_again"
            ),
            "workflows.recover_etcd": "confirm_plan _is_still_approved _wait_for_approval",
            "activities.recovery.planning": "confirm_recovery_plan _refusals _against_* _is_advised_* _has_quorum_*",
        },
        TRANSCRIPTS,
        cases=(
            "[approval:",
            "[confirm_recovery_plan:",
            "[restore: ",
            "[add_members: the",
            "[set_password: as usual",
            "during that wait",
            "a reset to the first plan",
        ),
    ),
}
