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
