"""`doctor` tells how the members are, by the reading on which a replacement decides, and never refuses for it."""

from __future__ import annotations

import pytest

from replace_etcd.cluster import POD, Object
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.preflight.health import check_health
from replace_etcd.preflight.state import Findings
from tests.support.scripted_etcd import NAMES, ScriptedEtcd
from tests.support.stateful_sets import KUBECEPTION

STATEFUL_SET: Object = {**KUBECEPTION, "metadata": {**KUBECEPTION["metadata"], "uid": "set"}}


async def checked(etcd: ScriptedEtcd) -> Check:
    container = STATEFUL_SET["spec"]["template"]["spec"]["containers"][0]["name"]
    running = {"containerStatuses": [{"name": container, "state": {"running": {}}}]}
    owned = {"ownerReferences": [{"uid": "set"}]}
    etcd.objects |= {
        (POD.plural, name): {"metadata": {"name": name, **owned}, "status": running} for name in NAMES
    }
    findings = Findings()
    await check_health(etcd.tools(), STATEFUL_SET, findings)
    (check,) = findings.checks
    return check


async def test_each_member_is_asked_once() -> None:
    etcd = ScriptedEtcd()
    etcd.members[1].answers = True
    check = await checked(etcd)
    assert (check.verdict, check.evidence) == (Verdict.OK, "3 of 3 are healthy")
    assert sorted(etcd.asked) == [f"{name} endpoint status" for name in NAMES]


@pytest.mark.parametrize("trouble", ["silent", "without a leader"])
async def test_a_member_that_is_not_healthy_is_named(trouble: str) -> None:
    etcd = ScriptedEtcd()
    if trouble != "silent":
        etcd.members[1].answers, etcd.members[1].leader = True, 0
    check = await checked(etcd)
    assert check.verdict is Verdict.WARN
    assert check.evidence.startswith(f"2 of 3 are healthy; {NAMES[1]}: ")
