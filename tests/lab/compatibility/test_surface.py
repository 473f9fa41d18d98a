"""What callers used of each release is still there."""

import asyncio
import copy
import importlib
import json

import pytest

from tests.support.releases import classes, flatten, signatures, surface, values
from tests.support.releases.kept import RELEASES, SURFACE
from tests.support.releases.names import incompatible
from tests.support.repository.documents import page

pytestmark = pytest.mark.tier("ci")

RELEASED = {
    release: {path.stem: json.loads(path.read_text()) for path in (SURFACE / release).iterdir()}
    for release in RELEASES
}
CORRECTED = (
    '> drain > by default "node"',
    '> pod_disruption_budget > by default "delete"',
    "> delete_emptydir_data > by default true",
)
"""Defaults of earlier schemas that no longer apply: a request with such a value differs from one without it."""
REUSED = {"0.1.0": "removed or renamed: schemas > Replacement > "}
"""Since 0.3.0, that name belongs to another schema. The routes still compare the fields of the schema of 0.1.0."""


@pytest.fixture(scope="module")
def now(tmp_path_factory):
    return asyncio.run(surface.read(tmp_path_factory.mktemp("surface")))


def differences(part, described, release=RELEASES[0]):
    return incompatible(flatten.OF[part](RELEASED[release][part]), flatten.OF[part](described))


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("part", flatten.OF)
def test_nothing_is_removed_and_nothing_more_is_required(part, release, now):
    found = [each for each in differences(part, now[part], release) if not each.endswith(CORRECTED)]
    assert [each for each in found if not each.startswith(REUSED.get(release, ()))] == []


def test_a_renamed_schema_is_named():
    found = differences("http", RELEASED["0.5.0"]["http"], "0.4.0")
    assert "removed or renamed: schemas > ReplacementDetails" in found


@pytest.mark.parametrize("release", RELEASES)
def test_released_names_can_be_imported(release):
    imports = RELEASED[release]["imports"]
    modules = {module: importlib.import_module(module) for module in imports}
    names = [(module, name) for module in imports for name in imports[module]]
    assert [f"{module}.{name}" for module, name in names if not hasattr(modules[module], name)] == []


@pytest.mark.parametrize("release", RELEASES)
def test_released_classes_have_their_methods_and_fields(release):
    assert [*classes.missing(classes.not_deleted(RELEASED[release]["classes"]))] == []


@pytest.mark.parametrize("release", RELEASES)
def test_released_constructors_methods_and_functions_take_their_arguments(release):
    released, *later = (
        classes.not_deleted(RELEASED[each]["signatures"]) for each in RELEASES[RELEASES.index(release) :]
    )
    assert [*signatures.broken(released, later)] == []


@pytest.mark.parametrize(
    ("released", "now", "problems"),
    [
        ("(a, b=..., *, c)", "(a, b=..., c=..., *, d=...)", []),
        ("(a, /)", "(b)", []),
        ("(old)", "(new)", []),
        ("(a)", "(b)", ["a is not taken", "b is now required"]),
        ("(a, b)", "(b, a)", ["a is no longer argument 1", "b is no longer argument 2"]),
        ("(a)", "(*, a)", ["a is no longer argument 1"]),
        ("(a)", "(a, /)", ["a is no longer a keyword"]),
        ("(a=...)", "(a)", ["a is now required"]),
        ("()", "(*, a)", ["a is now required"]),
        ("(*more, **fields)", "()", ["*more is not taken", "**fields is not taken"]),
    ],
)
def test_each_change_of_a_signature_is_named(released, now, problems):
    found = signatures.differences(signatures.parsed(released), signatures.parsed(now), {"old": "new"})
    assert [*found] == problems


@pytest.mark.parametrize("release", [release for release in RELEASES if "values" in RELEASED[release]])
def test_no_value_is_added_that_the_release_would_reject(release):
    """Put the new value into a new optional field: the release ignores that field."""
    assert [*values.added(RELEASED[release]["values"])] == []


def test_each_added_value_is_named():
    released = values.closed_sets()
    released["replace_etcd.models.audit.AuditEvent"]["outcome"].remove("recovered")
    released["replace_etcd.models.recovery.RecoveryMember"]["volume"].remove("emptyDir")
    assert sorted(values.added(released)) == [
        "AuditEvent.outcome: recovered",
        "RecoveryMember.volume: emptyDir",
    ]


def test_the_next_release_publishes_only_the_names_that_the_contract_lists():
    imports, members = classes.listed_in(page("reference/contract"))
    assert "run" in imports["worker"]  # an async function
    assert "user_cluster" in members["replace_etcd.models.request.ReplacementRequest"].split()
    assert "replace_etcd.models.shown" not in imports


def test_each_missing_class_and_member_is_named():
    record = "replace_etcd.models.record.Record"
    released = {record: "chain phase to_data renamed", f"{record}Moved": "", "replace_etcd.moved.Record": ""}
    found = [line.partition(":")[0] for line in classes.missing(released)]
    assert found == [f"{record}.renamed", f"{record}Moved", "replace_etcd.moved.Record"]


def test_each_difference_is_named():
    cli, worker = (copy.deepcopy(RELEASED[RELEASES[0]][part]) for part in ("cli", "worker"))
    status = cli["replace-etcd"]["commands"]["status"]
    status["parameters"] = [each for each in status["parameters"] if each["options"] != ["--json"]]
    assert differences("cli", cli) == ["removed or renamed: replace-etcd status > --json"]

    step, approval = worker["$defs"]["Step"], worker["$defs"]["Approval"]
    del step["properties"]["note"]
    approval["properties"]["new"] = {"type": "string"}
    approval["required"] += ["comment"]
    found = differences("worker", worker)
    assert "now required: workflows > ReplaceEtcdReplica > updates > approve > takes > comment" in found
    assert "removed or renamed: workflows > ReplaceEtcdReplica > gives > steps > each > note" in found
    assert not [line for line in found if "new" in line.split(" > ")]
