"""The two stored booleans of a target select who adds the member and what may be edited."""

import pytest

from replace_etcd.models.request import PdbMode
from replace_etcd.models.variants import ON_DELETE, AddedByImage, AddedByImageAfterEdit, AddedByWorkflow
from tests.support.script import TARGET


@pytest.mark.parametrize(
    ("stored", "original", "variant"),
    [(False, "new", AddedByWorkflow), (True, "existing", AddedByImage), (True, "new", AddedByImageAfterEdit)],
)
def test_joining_follows_the_stored_boolean_and_the_flag(stored: bool, original: str, variant: type) -> None:
    flag = TARGET.flag.model_copy(update={"original": original, "existing": "existing"})
    assert type(TARGET.model_copy(update={"joins_by_itself": stored, "flag": flag}).joining) is variant


def test_editable_objects_get_on_delete_and_the_requested_pdb_mode() -> None:
    policy = TARGET.edit_policy
    assert policy.update_strategy({"type": "RollingUpdate"}) == ON_DELETE
    assert [policy.pdb_mode(mode) for mode in PdbMode] == list(PdbMode)
    assert policy.evicts_pod


def test_reconciled_objects_keep_their_strategy_and_their_pdb() -> None:
    policy = TARGET.model_copy(update={"is_reconciled": True}).edit_policy
    assert policy.update_strategy({"type": "RollingUpdate"}) == {"type": "RollingUpdate"}
    assert {policy.pdb_mode(mode) for mode in PdbMode} == {PdbMode.KEEP}
    assert not policy.evicts_pod
