"""Every step that a person can watch has words."""

import inspect
import pkgutil
from importlib import import_module

import activities
from replace_etcd.models.step_words import STEP_WORDS

WITHOUT_A_RUN = {
    "audit_log",
    "discovery",
    "doctor",
    "drill",
    "etcd_health",
    "janitor",
    "notifications",
    "runs",
}
IN_THE_BACKGROUND = {"stand_guard", "let_survivors_start", "look_after_etcd", "let_go_of_deleted_etcd"}
ONLY_IN_STORED_AUDITS = {"delete_pod_disruption_budget"}


def test_every_step_of_a_replacement_or_a_recovery_has_words():
    names = {each.name for each in pkgutil.iter_modules(activities.__path__)} - WITHOUT_A_RUN
    modules = [import_module(f"activities.{name}") for name in names]
    classes = [each for module in modules for _, each in inspect.getmembers(module, inspect.isclass)]
    steps = {
        name for each in classes for name, step in [*vars(each).items()] if hasattr(step, "step_options")
    }
    table = "STEP_WORDS in replace_etcd/models/step_words.py"
    assert steps - IN_THE_BACKGROUND - set(STEP_WORDS) == set(), f"add the words of these steps to {table}"
    assert set(STEP_WORDS) - (steps - IN_THE_BACKGROUND) == ONLY_IN_STORED_AUDITS, (
        f"delete these steps from {table}"
    )


def test_words_say_what_is_happening_and_have_no_name_of_a_step():
    assert [each for each in STEP_WORDS.values() if "_" in each or not each.split()[0].endswith("ing")] == []
