"""What each procedure says of an unfinished replacement."""

import pytest

from replace_etcd.models.phase import Phase
from tests.support.scripted.script import TARGET as SCRIPTED

MOVE = {"volume_to_leave": "volume-1", "trial_claim": "data-next"}


@pytest.mark.parametrize("procedure", [{}, {"is_reconciled": True}, {"in_place": True}])
def test_an_unfinished_move_names_both_volumes(procedure):
    target = SCRIPTED.model_copy(update=MOVE | procedure)

    stays = target.what_stays(Phase.CLEANING, removed=True)

    assert "the old data stays on PersistentVolume volume-1" in stays
    assert f"claim data-next, if it exists, keeps the new volume for {target.replica}" in stays


@pytest.mark.parametrize("procedure", [{}, {"in_place": True}])
@pytest.mark.parametrize(
    ("phase", "fields", "successor"),
    [
        (Phase.CLEANING, {"added_member_id": "b7"}, "member b7 was added but has not started"),
        (Phase.ADDING, {}, "a new member may be listed"),
        (Phase.DRAINING, {"follows_earlier_removal": True}, "a new member may be listed"),
    ],
)
def test_member_that_was_added_is_not_said_to_be_removed(procedure, phase, fields, successor):
    target = SCRIPTED.model_copy(update=procedure | fields)

    assert target.what_stays(phase, removed=True)[0].startswith(f"the old member is removed, and {successor}")
