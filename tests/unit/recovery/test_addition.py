"""Which data and which nodes keep members from being added."""

import pytest

from replace_etcd.models.plan import Findings
from replace_etcd.models.recovery import Candidate, Reading
from replace_etcd.recovery.addition import _check_taints, doubt_about
from tests.support.scripted_etcd import ScriptedEtcd


@pytest.mark.parametrize(
    ("fields", "voters_at", "doubt"),
    [
        ({"revision": 90}, 100, ""),
        ({"revision": 102, "own_entries": 2}, 100, ""),  # the copy has expired two leases
        ({"revision": 1, "cluster_id": "other"}, 100, ""),  # the pod has started anew after it left
        ({"reading": Reading.NONE, "fingerprint": "f"}, 100, ""),
        ({"reading": Reading.NONE}, 1, ""),
        ({"revision": 101}, 100, "1 revision AHEAD"),
        ({"revision": 90, "cluster_id": "other"}, 100, "another cluster"),
        ({"revision": 90, "has_other_history": True}, 100, "history differs"),
        ({"reading": Reading.NONE, "fingerprint": "f", "cluster_id": "other"}, 100, "another cluster"),
        ({"reading": Reading.NONE, "fingerprint": "f"}, 1, "the voters have no data"),
    ],
)
def test_which_data_of_a_departed_member_may_be_the_right_data(fields, voters_at, doubt):
    found = doubt_about(
        Candidate(**{"name": "etcd-1", "reading": Reading.COPY, "cluster_id": "c"} | fields), "c", voters_at
    )
    assert (bool(found), doubt in found) == (bool(doubt), True)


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
async def test_a_node_that_would_not_accept_the_next_pod_is_refused(node, commands):
    etcd, findings = ScriptedEtcd(), Findings()
    etcd.objects["nodes", "node"]["spec"] = node
    tolerations = [{"key": "dedicated", "operator": "Exists"}]
    pod = {"metadata": {"name": "etcd-1"}, "spec": {"tolerations": tolerations}}
    await _check_taints(etcd.tools(), findings, pod, "node")
    assert [check.commands for check in findings.checks if check.verdict == "refuse"] == commands
