"""Every step that a person can watch has words."""

from replace_etcd.models.step_words import STEP_WORDS
from tests.support.scripted.declared import ACTIVITIES

WITHOUT_A_RUN = {"audit_log", "doctor", "drill", "etcd_clusters", "janitor", "notifications", "runs"}
IN_THE_BACKGROUND = {"stand_guard", "let_survivors_start", "look_after_etcd", "let_go_of_deleted_etcd"}
ONLY_IN_STORED_AUDITS = {"delete_pod_disruption_budget"}


def test_every_step_of_a_replacement_or_a_recovery_has_words():
    steps = {
        name for name, step in ACTIVITIES.items() if step.__module__.rpartition(".")[2] not in WITHOUT_A_RUN
    }
    table = "STEP_WORDS in replace_etcd/models/step_words.py"
    assert steps - IN_THE_BACKGROUND - set(STEP_WORDS) == set(), f"add the words of these steps to {table}"
    assert set(STEP_WORDS) - (steps - IN_THE_BACKGROUND) == ONLY_IN_STORED_AUDITS, (
        f"delete these steps from {table}"
    )


def test_words_say_what_is_happening_and_have_no_name_of_a_step():
    assert [each for each in STEP_WORDS.values() if "_" in each or not each.split()[0].endswith("ing")] == []
