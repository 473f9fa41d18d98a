"""Every way of looking a run up leads to the same kind, and the table agrees with the workflows."""

import pytest
from temporalio import workflow

from replace_etcd.models import kinds, phase_tables
from replace_etcd.models.failed_replicas import FailedReplicasRequest
from replace_etcd.models.recovery import Action, RecoveryRequest
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.temporal import replacements
from workflows.recover_etcd import RecoverEtcd
from workflows.replace_etcd_replica import ReplaceEtcdReplica
from workflows.replace_failed_replicas import ReplaceFailedReplicas

ROWS = [
    (kinds.REPLACEMENT, ReplaceEtcdReplica, ReplacementRequest(user_cluster="a"), "replace-etcd.berlin.a"),
    (kinds.RECOVERY, RecoverEtcd, RecoveryRequest(user_cluster="a"), "recover-etcd.berlin.a"),
    (
        kinds.FLEET,
        ReplaceFailedReplicas,
        FailedReplicasRequest(node="n"),
        "replace-failed-etcd.berlin.node.n",
    ),
]
each_kind = pytest.mark.parametrize(("kind", "definition", "wanted", "workflow_id"), ROWS)


@each_kind
def test_request_type_id_and_audit_lead_to_the_same_kind(kind, definition, wanted, workflow_id):
    assert replacements.workflow_id(wanted, "berlin") == workflow_id
    found = {
        kinds.of_request(wanted),
        kinds.of_type(workflow._Definition.must_from_class(definition).name),
        kinds.of_run(workflow_id),
        kinds.of_audited(replacements.payload(wanted), kind.action_of(wanted)),
    }
    assert found == {kind}


@each_kind
def test_kind_has_the_answers_of_its_workflow(kind, definition, wanted, workflow_id):
    assert definition.ANSWERS["approve"] is kind.approval_model
    assert ("abort" in definition.ANSWERS) == kind.has_abort
    assert set(definition.ANSWERS) <= {answer.update for answer in kind.answers.values()}


@each_kind
def test_only_a_dry_run_that_holds_the_record_has_the_id_of_a_real_run(kind, definition, wanted, workflow_id):
    dry_run = wanted.model_copy(update={"dry_run": True})
    assert (replacements.workflow_id(dry_run, "berlin") == workflow_id) == (kind is kinds.RECOVERY)


def test_workflow_type_counts_before_an_id_that_a_person_has_chosen():
    assert kinds.of_run("replace-etcd.a", "RecoverEtcd") is kinds.RECOVERY
    assert kinds.of_run("recover-etcd.a", "ReplaceEtcdReplica") is kinds.REPLACEMENT


def test_every_action_has_its_phases_and_a_newer_action_is_shown_as_a_restore():
    assert set(kinds.RECOVERY.phases) == set(Action)
    assert kinds.phases_of("compact", None) is phase_tables.RESTORE
