"""After a refused replacement, which next action leads, and which one has a button."""

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.models.commands import Kubectl, ours
from replace_etcd.models.etcd_diagnosis import ActionKind, NextAction
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import Outcome
from replace_etcd.runs.advice import instead_of_replacement, repair_command
from tests.support.scripted.script import REFUSING
from tests.unit.diagnosis.observations import observation

ETCD = {"user_cluster": "a", "stateful_set": "etcd"}


@pytest.mark.parametrize(
    ("fates", "obstacle", "kind"),
    [
        (["healthy", "healthy", "out of memory"], "", ActionKind.REPAIR),
        (["healthy", "healthy", "starting"], "", ActionKind.WAIT),
        (["healthy", "damaged", "damaged"], "", ActionKind.RESTORE),
        (["healthy", "healthy", "damaged"], "", None),
        (["healthy", "healthy", "damaged"], "it has no volume", None),
        (["healthy"] * 3, "", None),
        (["exec refused"] * 3, "", None),
    ],
)
def test_next_action_leads_unless_only_the_refusals_say_what_to_do(fates, obstacle, kind):
    plan = REFUSING.model_copy(update={"diagnosis": assess(observation(fates), obstacle=obstacle)})
    action = instead_of_replacement(Outcome.REFUSED, plan)
    assert (action and action.kind) is kind
    assert instead_of_replacement(Outcome.ROLLED_BACK, plan) is None


@pytest.mark.parametrize(
    ("kind", "commands", "has_button"),
    [
        (ActionKind.REPAIR, [ours("recover", **ETCD)], True),
        (ActionKind.ADD_MEMBERS, [ours("recover", **ETCD)], True),
        (ActionKind.RESTORE, [ours("recover", **ETCD)], False),
        (ActionKind.REPAIR, [ours("recover", **ETCD, source="etcd-0")], False),
        (ActionKind.REPAIR, [Kubectl(words=["uncordon", "a"]), ours("recover", **ETCD)], False),
        (ActionKind.REPAIR, [ours("start", **ETCD)], False),
    ],
)
def test_button_stands_only_for_a_whole_repair(kind, commands, has_button):
    assert bool(repair_command(NextAction(kind=kind, remedy=Remedy.of("do this", *commands)))) is has_button
