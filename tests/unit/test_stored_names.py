"""A value of this release has its own field. Only what an earlier release has stored is read from a text."""

import importlib
import pkgutil
from datetime import UTC, datetime

import pytest
from pydantic.json_schema import SkipJsonSchema

from replace_etcd import models
from replace_etcd.models import Message, internal, shown_values
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.recovery import LostNode
from replace_etcd.models.result import Step

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CHECKING = "checking that no voter is without its pod"
FLAG_BACK = "putting --initial-cluster-state back"


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"name": "hand_over_member", "summary": CHECKING}, CHECKING),
        ({"name": "hand_over_member", "summary": "hand over"}, "starting the member in its own pod"),
        (
            {"name": "restore_initial_cluster_state", "note": "--initial-cluster-state=new"},
            f"{FLAG_BACK} to new",
        ),
        ({"name": "restore_initial_cluster_state", "note": "new", "typed_words": FLAG_BACK}, FLAG_BACK),
        ({"name": "cordon_node", "summary": "bring node-1 to rest"}, "cordoning the node"),
    ],
)
def test_words_of_a_step(fields, words):
    assert Step(started_at=NOW, finished_at=NOW, attempts=1, **fields).words == words


def test_node_with_a_name_is_stored_as_in_earlier_releases():
    assert LostNode(name="node-1").model_dump() == {"name": "node-1", "lease": ""}


@pytest.mark.parametrize(("fields", "user_cluster"), [({}, "a"), ({"typed_user_cluster": "b"}, "b")])
def test_user_cluster_of_a_finding_of_many_replicas(fields, user_cluster):
    finding = Check(name="a, b", verdict=Verdict.WARN, evidence="slow", **fields)
    assert shown_values.user_cluster_of(finding) == user_cluster


def messages(base=Message):
    for each in base.__subclasses__():
        yield each
        yield from messages(each)


def test_every_internal_field_is_stored_under_a_name_that_other_programs_do_not_get():
    for module in pkgutil.walk_packages(models.__path__, "replace_etcd.models."):
        importlib.import_module(module.name)
    stored = {
        field.alias
        for model in messages()
        for field in model.model_fields.values()
        if any(isinstance(each, SkipJsonSchema) for each in field.metadata)
    }
    assert stored == internal.NAMES
