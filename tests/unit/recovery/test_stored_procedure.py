"""A target stores its procedure. The target of a release up to 0.6.0 gets the procedure that its release derives."""

import json

import pytest
from pydantic import ValidationError

from replace_etcd.models.plan import Plan
from replace_etcd.models.recovery import Procedure, RecoveryTarget
from replace_etcd.models.shown import to_show
from tests.unit.recovery.targets import target

ADDITION = {
    "addition": {"cluster_id": "c", "voters": [], "departed": [], "update_strategy": {}, "revision": "r"}
}
HELD_BACK = {"held_back": {"pods": [], "awaited": "etcd-0", "sound": []}}
PASSWORD = {"password_change": {"source": "Secret root"}}
REPAIR = {"repair": {"sentence": ""}}
SUSPENSION = {"repair": {"sentence": "", "is_part_of_restore": True}}
RENAMING = {"renaming": {"changes": []}}


def stored(fields):
    return target().model_dump(mode="json", exclude={"procedure"}) | fields


@pytest.mark.parametrize(
    ("fields", "procedure"),
    [
        ({}, "restore"),
        (SUSPENSION | RENAMING, "restore"),
        ({"action": "undo"}, "undo"),
        ({"action": "undo"} | SUSPENSION | RENAMING, "undo"),
        ({"action": "delete_old_data"}, "delete_old_data"),
        (ADDITION, "add_members"),
        (ADDITION | SUSPENSION, "add_members"),
        (HELD_BACK, "start_pods"),
        ({"renaming": {"changes": [], "quorum_of": "c"}}, "update_peer_urls"),
        (PASSWORD | SUSPENSION, "set_password"),
        (REPAIR, "change_template"),
        (REPAIR | ADDITION, "change_template"),
        ({"repair": {"sentence": "", "space": {"quota": 1}}}, "free_space"),
    ],
)
def test_target_of_an_earlier_release_is_stored_again_with_its_procedure(fields, procedure):
    read = RecoveryTarget.model_validate_json(json.dumps(stored(fields)))
    assert read.procedure is Procedure(procedure)
    assert json.loads(read.model_dump_json())["procedure"] == procedure


@pytest.mark.parametrize("procedure", Procedure)
def test_no_other_field_overrides_a_stored_procedure(procedure):
    fields = stored(REPAIR | ADDITION | {"procedure": procedure.value})
    assert RecoveryTarget.model_validate(fields).procedure is procedure


def test_procedure_of_a_newer_release_can_be_shown_but_not_used():
    fields = stored({"procedure": "compact"})
    assert to_show(RecoveryTarget, fields).procedure == "compact"
    with pytest.raises(ValidationError, match="procedure"):
        RecoveryTarget.model_validate(fields)


@pytest.mark.parametrize("name", ["action", "repair", "members"])
def test_malformed_target_of_an_earlier_release_is_rejected(name):
    with pytest.raises(ValidationError, match=name):
        RecoveryTarget.model_validate(stored({name: "malformed"}))


def test_schema_leaves_the_name_procedure_to_the_replacement():
    assert [name for name in Plan.model_json_schema()["$defs"] if name.endswith("Procedure")] == []
