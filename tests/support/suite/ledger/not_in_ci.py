"""The remedies whose tests only `make test-all` runs, by reason. CI must run the commands of every other remedy."""

HARMLESS = {
    "diagnosis.etcd_start.remedy_to_remove_flags",
    "diagnosis.etcd_start.remedy_to_unforce_config_map",
    "kubernetes.edits.headless_service.remedy_to_restore",
    "replacement.preflight.old_data.last_start",
    "replacement.preflight.old_pod.check_other_nodes",
    "replacement.preflight.image_scripts.remedy_to_set_variable",
    "recovery.members.plan.check_taints",
    "diagnosis.recovery_checks.check_rollout_of_empty_dirs",
    "runs.situations.remedy_to_fetch_snapshot",
}
"""These read, cordon or edit an object without a rollout."""
OWN_COMMANDS = {
    "recovery.other_runs.refuse_running_replacement",
    "recovery.other_runs.check_unfinished",
    "diagnosis.advice.combined.recover_instead",
    "diagnosis.repair.membership.add_by_recovery",
    "diagnosis.evidence.password.remedy_to_try_password",
    "diagnosis.advice.combined.by_recovery",
    "diagnosis.advice.combined.remedy_to_run_repair",
    "kubernetes.edits.halted_rollout.remedy_to_resume",
    "replacement.preflight.failed_member.remedy_without_failed_member",
    "replacement.preflight.stateful_set.refuse_stateful_set",
    "diagnosis.unfinished_recovery.how_to_continue",
    "recovery.restore.plan.remedy_to_choose",
    "recovery.restore.plan.remedy_for_kept_data",
    "recovery.target.refuse_rights",
    "runs.approval.not_approved",
}
"""These start, watch or stop a run. The run has its own plan and guards, and CI executes its steps."""
BY_HAND = {
    "diagnosis.repair.alarms.remedy_to_end_corrupt_alarm",
    "diagnosis.repair.alarms.remedy_without_run",
    "diagnosis.causes.etcd_detectors.unpublished_names",
    "diagnosis.repair.defragmentation.remedy_for_danger",
    "diagnosis.advice.expiry.remedy_to_store",
    "diagnosis.repair.membership.remedy_to_be_reachable",
    "diagnosis.advice.combined.advise",
    "diagnosis.advice.outside_template.uncordon",
    "diagnosis.advice.combined.remedy_to_stop_rollouts",
    "diagnosis.advice.combined.remedy_to_change",
    "diagnosis.advice.combined.remedy_to_change_by_hand",
    "diagnosis.changes.untried.remedy_to_undo",
    "diagnosis.changes.safe_start.remedy_to_turn_off",
}
"""These stop no member that serves."""
LISTED = HARMLESS | OWN_COMMANDS | BY_HAND


def problems(builders, carried_out, declared):
    """Compare a run of CI with these lists."""
    found = {
        "no test of this run has carried out {}": builders - carried_out - LISTED,
        "no test of any tier carries out {}": (builders & LISTED) - declared,
        "{} is listed as not in CI, but has run": LISTED & carried_out,
        "{} is named, but builds no commands": (declared | LISTED) - builders,
    }
    return [problem.format(name) for problem, names in found.items() for name in sorted(names)]
