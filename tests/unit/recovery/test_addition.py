"""Which data and which nodes keep members from being added."""

import pytest

from replace_etcd.etcd.histories import Comparison, Relation
from replace_etcd.kubernetes.objects import Node, Pod
from replace_etcd.models.recovery import Addition
from replace_etcd.recovery.members.plan import check_data, check_taints, of_additions, with_comparison
from tests.unit.recovery.targets import copy, target


@pytest.mark.parametrize(
    ("comparison", "trusts_voters", "verdict", "said"),
    [
        (Comparison(Relation.BEHIND, "why", "etcd-1"), False, "ok", "no volume that was read has newer data"),
        (Comparison(Relation.SAME, "why"), False, "ok", "no volume that was read has newer data"),
        (
            Comparison(Relation.UNKNOWN, "why"),
            False,
            "warn",
            "cannot be compared with the voters' data (why)",
        ),
        (Comparison(Relation.BEHIND, "why", "etcd-0"), False, "refuse", "writes that the voters lack (why)"),
        (Comparison(Relation.ANOTHER, "why"), False, "refuse", "writes that the voters lack (why)"),
        (Comparison(Relation.ANOTHER, "why"), True, "warn", "as requested, other data is set aside"),
    ],
)
def test_which_data_of_a_departed_member_may_be_the_right_data(comparison, trusts_voters, verdict, said):
    members = {"voters": ["etcd-0"], "departed": ["etcd-1"], "trusts_voters": trusts_voters}
    addition = Addition(cluster_id="c1", update_strategy={}, revision="r", **members)
    check = check_data(target(addition=addition, candidates=[with_comparison(copy(1, 90), comparison)]))
    assert (check.verdict, said in check.evidence) == (verdict, True)


def test_plan_promises_only_the_writes_of_the_voters():
    addition = Addition(
        cluster_id="c1", update_strategy={}, revision="r", voters=["etcd-0"], departed=["etcd-1"]
    )
    uncompared = with_comparison(copy(1, 90), Comparison(Relation.UNKNOWN, "why"))
    assert (
        "lose no write of the voters:" in of_additions(target(addition=addition, candidates=[uncompared]))[0]
    )


@pytest.mark.parametrize(
    ("node", "commands"),
    [
        ({"unschedulable": True}, [["kubectl uncordon node"]]),
        ({"taints": [{"key": "repair", "effect": "NoSchedule"}]}, [[]]),
        ({"taints": [{"key": "repair", "effect": "NoExecute"}]}, [[]]),
        ({"taints": [{"key": "repair", "effect": "PreferNoSchedule"}]}, []),
        ({"taints": [{"key": "dedicated", "effect": "NoSchedule"}]}, []),
        ({}, []),
    ],
)
def test_a_node_that_would_not_accept_the_next_pod_is_refused(node, commands):
    tolerations = [{"key": "dedicated", "operator": "Exists"}]
    pod = Pod({"metadata": {"name": "etcd-1"}, "spec": {"tolerations": tolerations}})
    checks = check_taints(pod, Node({"metadata": {"name": "node"}, "spec": node}))
    assert [check.commands for check in checks if check.verdict == "refuse"] == commands
