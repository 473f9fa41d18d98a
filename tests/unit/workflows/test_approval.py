"""An approval holds if Kubernetes has deleted the node meanwhile, and nothing else has changed."""

import pytest

from replace_etcd.models.failed_replicas import ApprovedPlan, digest
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Member
from replace_etcd.models.request import Approval, NodeDown
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.approval import digest_of_effects
from tests.support.doubles.planning import resumed_with_silent
from tests.support.doubles.records import record
from tests.support.scripted.script import TARGET
from workflows.replacement.parent import Parent

LOST = TARGET.model_copy(update={"node_ready": False, "node_lease": "2026-01-01T00:00:00Z"})
DELETED = LOST.model_copy(update={"node_uid": "", "node_hostname": "", "node_lease": "", "pod_uid": "next"})


@pytest.mark.parametrize(
    ("approved", "now", "holds"),
    [
        (LOST, DELETED, True),
        (DELETED, DELETED.model_copy(update={"pod_uid": "the one after"}), True),
        (TARGET, DELETED, False),
        (LOST, DELETED.model_copy(update={"node": "another"}), False),
        (LOST, LOST.model_copy(update={"pod_uid": "next"}), False),
        (DELETED, LOST, False),
    ],
    ids=["deleted", "pod deleted", "was Ready", "another node", "restarted", "registered again"],
)
def test_what_an_approval_allows(approved, now, holds) -> None:  # type: ignore[no-untyped-def]
    assert approved.allows(now) is holds


@pytest.mark.parametrize(
    ("now", "is_valid"),
    [
        (DELETED, True),
        (DELETED.model_copy(update={"node": "another"}), False),
        (LOST.model_copy(update={"node_lease": "2026-01-02T00:00:00Z"}), False),
    ],
    ids=["deleted", "another node", "has run again"],
)
def test_confirmation_of_a_parent_is_valid_while_the_node_stays_off(
    now: ReplacementTarget, is_valid: bool
) -> None:
    parent = Parent(
        ApprovedPlan(
            digest=digest(LOST),
            digest_without_node=digest_of_effects(LOST),
            approval=Approval(approver="ann"),
            node_down=NodeDown(by="ann", reason="no power"),
            lost_lease=LOST.node_lease,
        )
    )
    assert (parent.take_node_down(now) is not None) is is_valid


@pytest.mark.parametrize("is_lost", [True, False])
def test_a_new_member_that_is_lost_with_its_volume_is_to_be_removed(is_lost: bool) -> None:
    found = record(Phase.REJOINING, target=TARGET).model_copy(update={"new_member_id": "new"})
    new = Member(id="new", peer_urls=["https://kube-etcd-1:2380"], learner=True)
    resumption = resumed_with_silent(new, found, volume_is_lost=is_lost)
    assert resumption.resume is not None
    assert resumption.resume.step is (Phase.PROTECTING if is_lost else Phase.ADDING)
    assert (
        resumption.follows_earlier_removal is is_lost
    )  # changes from before the first removal cannot be rolled back
