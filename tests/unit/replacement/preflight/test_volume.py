"""The new pod must be able to mount the claim with the member's data."""

import pytest

from replace_etcd.models.plan import Verdict
from replace_etcd.replacement.preflight.volume import check_data_claim
from tests.support.doubles.planning import (
    only,
    planning,
)


def of_claim(situation, *, is_refused):
    return check_data_claim(situation.etcd, situation.site, is_left=False, is_refused=is_refused)


@pytest.mark.parametrize("problem", ["terminating", "lost"])
def test_remedy_for_a_claim_removes_the_member_before_it_deletes_anything(problem):
    situation = planning()
    if problem == "lost":
        situation.site.volume.claim["status"] = {"phase": "Lost"}
    else:
        situation.site.volume.claim["metadata"]["deletionTimestamp"] = "noon"
    checks = of_claim(situation, is_refused=False)
    (command,) = only(checks, Verdict.REFUSE).commands
    steps = command.split(" && ")
    assert steps[0].endswith("member remove a1")
    assert steps[-1] == "kubectl -n tenant delete pod kube-etcd-1"
    assert only(of_claim(situation, is_refused=True), Verdict.REFUSE).commands == []
