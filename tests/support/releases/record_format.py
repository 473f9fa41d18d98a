"""Records the histories that the replay test needs: `python -m tests.support.releases.record_format [--again]`.

They come from tests of the workflows with scripted activities. They are stored under the format number, and replace the
histories of an earlier number.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from replace_etcd.models.workflow_format import FORMAT
from tests.support.releases.keep_histories import keep
from tests.support.releases.kept import HISTORIES

OF_PRESENT_FORMAT = HISTORIES / f"format-{FORMAT}.tar.xz"
TESTS = {
    "add_members": [
        "the_members_join_one_at_a_time_and_nothing_is_restored",
        "a_failure_rolls_back_what_was_begun",
    ],
    "audit_and_notifications": ["unreachable_audit_delays_nothing_and_gets_all_events_later"],
    "dead_node": ["taint_is_named_and_set_only_on_request"],
    "drill": ["a_drill_without_obstacle_passes", "a_drill_that_has_not_passed_fails_with_its_result"],
    "in_place": [
        "a_rollback_releases_the_pod_and_does_not_hide_a_lost_quorum",
        "a_run_that_is_left_after_the_removal_keeps_the_pod_held",
        "the_copy_yields_to_the_learner_and_follows_its_promotion",
    ],
    "janitor_of_recoveries": ["before_the_switch_everything_is_put_back"],
    "large_database": ["equal_members_let_the_run_delete_the_old_data"],
    "plan_and_approval": [
        "nothing_changes_before_somebody_approves",
        "plan_that_changed_during_the_approval_is_refused",
        "a_decline_changes_nothing",
    ],
    "recover_etcd": [
        "a_failure_after_the_switch_holds_and_retry_goes_on",
        "a_lost_node_is_confirmed_before_anything_stops",
        "undo_and_the_deletion_of_the_old_data",
    ],
    "recovery_of_sound_data": [
        "held_back_pods_are_started_and_the_result_says_what_is_left",
        "with_a_quorum_the_members_are_only_updated",
        "etcd_is_blocked_while_the_hooks_run",
    ],
    "replace_failed_replicas": [
        "a_dry_run_lists_what_would_be_replaced",
        "nothing_is_replaced_if_somebody_declines",
        "abandon_leaves_the_remaining_replicas_alone",
        "a_node_is_confirmed_to_be_off_once_for_all_replacements",
        "a_long_history_is_continued_by_a_new_one",
    ],
    "reset": [
        "a_reset_to_the_beginning_does_not_forget_the_abort",
        "a_recovery_that_has_switched_a_volume_finishes_without_a_new_approval",
        "a_cancelled_run_of_many_replicas_starts_none_on_a_repeated_approval",
    ],
    "restore_interrupted": ["janitor_rolls_back_before_the_removal"],
    "set_password": ["only_the_planned_members_are_stopped"],
    "whole_etcd": ["deletion_ends_a_rollback_that_cannot_finish"],
    "without_claim": ["pod_is_recreated_after_the_removal_and_adopted_before_the_strategy_returns"],
}
"""By module of tests/temporal/workflows. If a test lowers a limit of a workflow, its history cannot replay."""


def record(folder):
    tests = [
        f"tests/temporal/workflows/test_{module}.py::test_{name}"
        for module, names in TESTS.items()
        for name in names
    ]
    recording = ["-p", "tests.support.releases.record_histories", f"--histories={folder}"]
    subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-n0",
            "-q",
            *recording,
            *tests,
            "tests/support/releases/rare_runs.py",
        ],
        env=os.environ | {"REPLACE_ETCD_TEST_TIERS": "test,ci,all"},
        check=True,
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--again", action="store_true", help="no release has this format number yet")
    if not parser.parse_args().again and OF_PRESENT_FORMAT.exists():
        sys.exit(
            f"format {FORMAT} has histories: raise FORMAT if a release has this number, or else pass --again"
        )
    with TemporaryDirectory() as folder:
        record(folder)
        for earlier in HISTORIES.glob("format-*"):
            earlier.unlink()
        count = keep(Path(folder), OF_PRESENT_FORMAT)
    sys.stdout.write(f"{count} histories are in {OF_PRESENT_FORMAT.name}\n")


if __name__ == "__main__":
    main()
