"""A single member whose peers have left the cluster has a quorum, and nobody is sent to a restore."""

import pytest

from replace_etcd.models.etcd_diagnosis import Cure
from tests.unit.diagnosis.examples import DAMAGED, LISTED, answering, crashed, diagnosed

DOWN = (crashed(DAMAGED, ordinal=1), crashed(DAMAGED, ordinal=2))
LEARNER = LISTED[1].model_copy(update={"learner": True})


@pytest.mark.parametrize("members", [LISTED[:1], [LISTED[0], LEARNER]])
def test_the_only_voter_of_the_member_list_has_a_quorum(members):
    diagnosis = diagnosed(*DOWN, members=members)
    assert (diagnosis.cure, [each.pod for each in diagnosis.failed]) == (Cure.REPAIR, ["etcd-1", "etcd-2"])
    assert "have a quorum" in diagnosis.summary
    assert diagnosis.way_out.sentence.startswith("restore nothing")


@pytest.mark.parametrize("members", [None, LISTED, LISTED[:2], LISTED[1:2]])
def test_with_any_other_member_list_the_quorum_is_lost(members):
    assert diagnosed(*DOWN, members=members).cure is Cure.RESTORE


def test_a_second_cluster_of_one_member_leaves_it_open_which_has_the_data():
    other = answering(1, leader_id="a1", cluster_id="d")
    assert diagnosed(other, DOWN[1], members=LISTED[:1]).cure is Cure.RESTORE
