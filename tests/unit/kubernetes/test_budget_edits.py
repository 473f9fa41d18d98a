"""Each decision about the PodDisruptionBudget, as a table: the backup, the strict PDB, and the restoration."""

import json

import jsonpatch
import pytest

from replace_etcd.kubernetes.edits import disruption_budget as edits
from replace_etcd.kubernetes.edits.disruption_budget import INSTEAD_OF, TEMPORARY
from replace_etcd.kubernetes.objects import DisruptionBudget
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup, Member
from replace_etcd.models.steps import BudgetInput, Fence
from replace_etcd.settings import Settings
from tests.support.scripted.script import TARGET

SELECTOR = {"matchLabels": {"app": "etcd"}}
OWN_NOTES = {"team": "storage"}
MARKED = OWN_NOTES | {TEMPORARY: "workflow"}
FENCE = Fence(workflow_id="workflow", first_run_id="run", run_id="run", generation=1, phase=Phase.ADDING)


def manifest(annotations=OWN_NOTES, **limit):
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": TARGET.pdb, "annotations": annotations},
        "spec": {"selector": SELECTOR, **limit},
    }


ORIGINAL = manifest(minAvailable=2)
WITH_BACKUP = MARKED | {INSTEAD_OF: json.dumps(ORIGINAL["spec"])}
STRICT = manifest(WITH_BACKUP, maxUnavailable=0)
CREATED = manifest(MARKED, maxUnavailable=0)
"""The strict PDB of an etcd that had no PDB."""
REVERTED = manifest(WITH_BACKUP, minAvailable=2)
"""An applier has put the spec back, and has left our annotations."""
EDITED = manifest(WITH_BACKUP, minAvailable=1)
FOREIGN = manifest(minAvailable=1)


def live(stored, uid=TARGET.pdb_uid):
    return stored and DisruptionBudget(stored).with_metadata({"uid": uid, "resourceVersion": "7"})


def input_with(backup):
    return BudgetInput(target=TARGET, fence=FENCE, backup=Backup(manifest=backup))


def after(found, patch):
    """Return the patched PDB; None if no request would be sent."""
    return jsonpatch.apply_patch(found, patch) if patch else None


def members(words):
    kinds = {"learner": {"learner": True}, "unstarted": {"name": ""}, "old": {"id": TARGET.member_id}}
    return [
        Member(**{"id": str(number), "name": "etcd", "peer_urls": []} | kinds.get(word, {}))
        for number, word in enumerate(words.split())
    ]


@pytest.mark.parametrize(
    ("listed", "stays_strict"),
    [
        ("voter voter voter", False),
        ("voter voter learner", True),
        ("voter voter unstarted", True),
        ("voter voter old", True),
        ("voter voter", True),
        ("voter voter voter voter", True),
        ("voter voter voter learner", False),
        (None, True),
    ],
)
def test_budget_stays_strict_until_the_new_member_votes(listed, stays_strict):
    assert edits.may_lack_a_voter(TARGET, listed and members(listed)) is stays_strict


@pytest.mark.parametrize(
    ("fields", "phases"),
    [({}, {Phase.ADDING, Phase.REJOINING}), ({"is_reconciled": True}, set()), ({"in_place": True}, set())],
)
def test_voters_are_counted_only_while_a_member_joins_and_the_budget_may_be_edited(fields, phases):
    target = TARGET.model_copy(update=fields)
    assert {phase for phase in Phase if edits.depends_on_voters(target, phase)} == phases


@pytest.mark.parametrize(
    ("found", "recorded", "backup"),
    [
        (ORIGINAL, None, ORIGINAL),
        (FOREIGN, Backup(manifest=ORIGINAL), FOREIGN),
        (STRICT, Backup(manifest=FOREIGN), FOREIGN),
        (STRICT, Backup(), None),
        (STRICT, None, ORIGINAL),
        (CREATED, None, None),
        (None, Backup(manifest=ORIGINAL), ORIGINAL),
        (None, None, None),
    ],
)
def test_backup_is_never_the_temporary_budget(found, recorded, backup):
    assert edits.backup_of(live(found), recorded).manifest == backup


@pytest.mark.parametrize(
    ("found", "recorded"),
    [
        (live(ORIGINAL), None),
        (live(STRICT, "new"), Backup(manifest=ORIGINAL)),
        (None, Backup(manifest=ORIGINAL)),
    ],
)
def test_planned_budget_or_that_of_an_earlier_run_is_backed_up(found, recorded):
    edits.must_be_as_planned(found, recorded, TARGET)


@pytest.mark.parametrize(
    ("found", "recorded", "uid"),
    [
        (live(ORIGINAL, "new"), Backup(manifest=ORIGINAL), "new"),
        (live(STRICT, "new"), None, "new"),
        (None, Backup(), "None"),
    ],
)
def test_budget_that_somebody_has_deleted_since_the_plan_is_refused(found, recorded, uid):
    said = f"^PodDisruptionBudget kube-etcd-pdb was deleted or re-created since the plan was made: uid {uid}$"
    with pytest.raises(PreconditionFailed, match=said):
        edits.must_be_as_planned(found, recorded, TARGET)


@pytest.mark.parametrize(
    ("found", "backup", "result"),
    [
        (ORIGINAL, ORIGINAL, STRICT),
        (STRICT, ORIGINAL, None),
        (REVERTED, ORIGINAL, None),
        (FOREIGN, ORIGINAL, None),
        (FOREIGN, None, None),
    ],
)
def test_only_the_backed_up_budget_is_made_strict(found, backup, result):
    assert after(found, edits.strict_patch(DisruptionBudget(found), input_with(backup))) == result


@pytest.mark.parametrize(("backup", "result"), [(ORIGINAL, STRICT), (None, CREATED)])
def test_created_budget_is_strict_and_carries_its_backup(backup, result):
    base = DisruptionBudget(ORIGINAL)
    assert edits.strict_budget(base, base.selector, input_with(backup)).json == result


def test_budget_without_a_selector_gets_none():
    assert edits.strict_spec(None) == {"maxUnavailable": 0}


ALWAYS_STRICT = manifest(MARKED | {INSTEAD_OF: json.dumps(STRICT["spec"])}, maxUnavailable=0)


@pytest.mark.parametrize(
    ("found", "result"),
    [(REVERTED, STRICT), *((other, None) for other in (STRICT, ALWAYS_STRICT, EDITED, ORIGINAL, None))],
)
def test_only_a_reverted_budget_is_made_strict_again(found, result):
    assert after(found, edits.strict_again_patch(live(found))) == result


@pytest.mark.parametrize(
    ("found", "result"),
    [
        (STRICT, ORIGINAL),
        (REVERTED, ORIGINAL),
        (ORIGINAL, None),
        (EDITED, FOREIGN),
        (FOREIGN, None),
        pytest.param(manifest(maxUnavailable=0), None, id="somebody else's strict PDB"),
        pytest.param(manifest(WITH_BACKUP, maxUnavailable=1), manifest(maxUnavailable=1), id="their limit"),
        pytest.param(
            manifest(WITH_BACKUP | {"team": "db", "ticket": "7"}, maxUnavailable=0),
            manifest({"team": "db", "ticket": "7"}, minAvailable=2),
            id="their annotations",
        ),
        pytest.param(
            manifest({TEMPORARY: "workflow"}, maxUnavailable=0),
            manifest({}, minAvailable=2),
            id="an annotation that they removed",
        ),
        pytest.param(
            manifest(WITH_BACKUP, maxUnavailable=0, unhealthyPodEvictionPolicy="AlwaysAllow"),
            manifest(minAvailable=2, unhealthyPodEvictionPolicy="AlwaysAllow"),
            id="their field",
        ),
    ],
)
def test_only_our_own_change_is_restored(found, result):
    assert after(found, edits.restoring_patch(live(found), DisruptionBudget(ORIGINAL))) == result


LEFT_AS_IT_IS = "PodDisruptionBudget kube-etcd-pdb was changed by somebody else, and keeps that change"
MAY_ADMIT = "PodDisruptionBudget kube-etcd-pdb was changed by somebody else, and may admit an eviction"
STAYS_STRICT = "PodDisruptionBudget kube-etcd-pdb admits no eviction until the replacement is finished"
MISSING = (
    "there is no PodDisruptionBudget kube-etcd-pdb, as before the replacement;"
    " apply the budget's backup, if somebody deleted the budget by step 2 of the runbook"
)


@pytest.mark.parametrize(
    ("found", "note", "left"),
    [(ORIGINAL, "minAvailable: 2", []), (EDITED, "minAvailable: 1", [LEFT_AS_IT_IS])],
)
def test_result_names_a_budget_that_is_not_restored(found, note, left):
    result = edits.result_of_restoring(TARGET, live(found), DisruptionBudget(ORIGINAL))
    assert (result.note, result.left) == (note, left)


@pytest.mark.parametrize(
    ("found", "note", "left"),
    [
        (STRICT, "maxUnavailable: 0", [STAYS_STRICT]),
        (EDITED, "somebody else has set minAvailable: 1, so drain no node", [MAY_ADMIT]),
        (FOREIGN, "somebody else has created or changed the PodDisruptionBudget", []),
    ],
)
def test_result_names_a_budget_that_stays_strict(found, note, left):
    result = edits.result_of_staying_strict(TARGET, live(found))
    assert (result.note, result.left) == (note, left)


@pytest.mark.parametrize(
    ("deleted", "is_missing", "note", "left"),
    [
        (True, False, "there was no PDB before; the temporary PDB was deleted", []),
        (False, True, "there was no PDB before", [MISSING]),
    ],
)
def test_result_names_a_budget_that_has_no_backup(deleted, is_missing, note, left):
    result = edits.result_without_backup(TARGET, deleted=deleted, is_missing=is_missing)
    assert (result.note, result.left) == (note, left)


@pytest.mark.parametrize(("stateful_set", "name"), [("kube-etcd", "configured"), ("store", "store-pdb")])
def test_configured_name_applies_only_to_the_configured_stateful_set(stateful_set, name):
    settings = Settings.model_construct(stateful_set="kube-etcd", pdb="configured")
    assert edits.usual_budget_name(stateful_set, settings) == name


@pytest.mark.parametrize(("is_controller", "named"), [(True, "Etcd main"), (False, None)])
def test_only_a_controlling_owner_would_recreate_the_budget(is_controller, named):
    owner = {"kind": "Etcd", "name": "main", "controller": is_controller}
    assert edits.controller_of(live(ORIGINAL).with_metadata({"ownerReferences": [owner]})) == named
