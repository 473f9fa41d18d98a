"""Each hold in the manual has a test that carries out its remedy."""

import re

from tests.support.repository.documents import ROOT, page, rows, section

LOST_IN_THE_SWITCH = "test_switch_ends_after_node_claim_snapshot_and_stateful_set_are_lost"
OF_A_REPLACEMENT = {
    "the node is not Ready": [
        "test_run_asks_before_any_change_if_the_node_is_dead",
        "test_the_replica_of_a_dead_node_serves_again_elsewhere_after_one_confirmation",
    ],
    "the new member's node is lost, too": ["test_new_member_lost_with_its_node_is_replaced_too"],
    "the new pod cannot be created": ["test_hold_reason_names_a_pod_that_cannot_be_created"],
    "the member's own pod could not start": [
        "test_survivor_comes_back_voter_stays_until_its_pod_can_start_and_a_deletion_ends",
        "test_changed_template_that_may_not_start_keeps_the_voter_in_its_pod",
    ],
    "the quorum is lost": ["test_survivor_dies_while_the_only_snapshot_is_in_our_pod"],
    "the new member's data differs": ["test_run_holds_and_replaces_the_member_again_after_its_removal"],
    "the outcome of the removal is unknown": [
        "test_retry_can_roll_back_once_the_removal_is_known_to_be_lost"
    ],
    "the StatefulSet was deleted": ["test_retry_continues_with_a_stateful_set_that_was_created_again"],
    "any other step fails": [
        "test_held_run_continues_on_retry",
        "test_abandoned_run_is_finished_by_the_next_run",
        "test_run_holds_while_the_promotion_is_refused_and_ends_after_a_retry",
        "test_retry_repeats_the_preflight_and_resumes",
    ],
}
OF_A_RECOVERY = {
    "a node or a claim is lost": [
        "test_every_pair_is_clean",
        "test_node_that_comes_back_keeps_its_member",
        "test_undo_ends_without_the_volume_of_a_lost_node",
        LOST_IN_THE_SWITCH,
    ],
    "a controller scales etcd up": ["test_quorum_that_returns_during_the_hold_keeps_its_writes"],
    "volumes that are not switched have new writes": [
        "test_new_writes_beside_a_switched_volume_are_set_aside_only_after_another_question"
    ],
    "the snapshot file is gone": [LOST_IN_THE_SWITCH],
    "the StatefulSet was deleted": [LOST_IN_THE_SWITCH],
    "a minority fails after the switch": [
        "test_restore_ends_with_a_majority_after_nodes_and_record_are_lost_before_the_start"
    ],
    "a majority is lost after the switch": [
        "test_restored_cluster_that_has_lost_its_majority_is_recovered_again"
    ],
    "the verification fails": [
        "test_restore_that_was_never_verified_is_undone_and_the_old_data_outlives_a_late_approval"
    ],
    "any other step fails": ["test_a_failure_after_the_switch_holds_and_retry_goes_on"],
}


def test_each_documented_hold_is_listed_here():
    of_a_replacement = rows(section(page("symptoms/run-is-held"), "Holds of a replacement"))
    of_a_recovery = rows(section(page("symptoms/recovery-has-failed"), "Holds of a recovery"))
    assert [row[0] for row in of_a_replacement] == list(OF_A_REPLACEMENT)
    assert [row[0] for row in of_a_recovery] == list(OF_A_RECOVERY)


def test_each_hold_names_existing_tests():
    sources = (path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))
    tests = {name for source in sources for name in re.findall(r"def (test_\w+)", source)}
    named = {name for names in (*OF_A_REPLACEMENT.values(), *OF_A_RECOVERY.values()) for name in names}
    assert named - tests == set()
