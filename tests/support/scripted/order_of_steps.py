"""The expected order of the steps of a replacement, and of their compensations."""

MAKE_ROOM = [
    "preflight",
    "claim_replacement_record",
    "take_node",
    "back_up_pod_disruption_budget",
    "join_existing_on_delete",
    "cordon_node",
    "create_utility_pod",
    "protect_survivors",
    "evict_failed_pod",
    "drain_node",
    "wait_until_failed_pod_is_gone",
    "take_snapshot",
]
JOIN = [
    "remove_member",
    "clean_data_directory",
    "delete_utility_pod",
    "add_member",
    "uncordon_node",
    "promote_member",
    "wait_for_voter",
]
RESTORE = [
    "restore_initial_cluster_state",
    "restart_replaced_pod",
    "restore_update_strategy",
    "restore_pod_disruption_budget",
    "verify_replacement",
    "delete_replacement_record",
]
BUDGET, FLAG, POD = (
    "restore_pod_disruption_budget",
    "restore_flag_and_strategy",
    "replace_pod_with_wrong_flag",
)
UTILITY, UNCORDON, RECORD = "delete_utility_pod", "uncordon_node", "delete_replacement_record"
RESTED = [BUDGET, UTILITY, UNCORDON, "note_hold", "stand_guard", "close_replacement_record"]
ROLL_BACK_ORDER = (BUDGET, FLAG, POD, UTILITY, UNCORDON, RECORD)
