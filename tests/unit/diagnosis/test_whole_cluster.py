"""The limits of the problems of a whole cluster. tests/lab/e2e/test_diagnose.py produces each with real etcd."""

from dataclasses import replace

import pytest

from replace_etcd.diagnosis.advice.expiry import remedy_to_renew
from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.value import (
    CertificateFile,
    CertificatesInPods,
    Logs,
    MajorityView,
    MemberEvidence,
    Observation,
)
from replace_etcd.etcd.etcdctl import Alarm, CommandOutcome
from replace_etcd.kubernetes.objects import Container, PodTemplate
from replace_etcd.kubernetes.shapes.credentials import secret_key_of
from replace_etcd.models.errors import CommandFailed
from replace_etcd.models.etcd_diagnosis import ClusterCause, Cure
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.runtime.certificates import Certificate
from tests.unit.diagnosis.examples import (
    DAMAGED,
    NOW,
    STATEFUL_SET,
    answering,
    crashed,
    line,
    pod,
    running,
    silent,
)
from tests.unit.diagnosis.installed import CONTAINER, HOOK, Installed, serves, waits

FULL = MajorityView(alarms=[Alarm(member_id="a0", alarm="NOSPACE")])


def diagnosed(members, **fields):
    access = EtcdctlAccess(endpoint="http://127.0.0.1:2379")
    stateful_set = STATEFUL_SET.with_fields({"spec": {"replicas": 3, "template": {"spec": {}}}})
    return diagnose(
        Observation(
            stateful_set, members, NOW, container=Container({"name": "etcd"}), etcdctl=access, **fields
        )
    )


def electing(term):
    log = line("info", f"a0 [logterm: {term}, index: 3] sent MsgPreVote request to a1 at term {term}")
    return silent(pod(running()), 0, logs=Logs(log))


@pytest.mark.parametrize(
    ("term", "never_had_volume", "cluster_cause"),
    [(1, True, ClusterCause.NEVER_FORMED), (2, True, None), (1, False, None)],
)
def test_a_cluster_has_never_formed_only_if_no_member_can_have_data(term, never_had_volume, cluster_cause):
    missing = [MemberEvidence(f"etcd-{n}", "etcd", None, never_had_volume=never_had_volume) for n in (1, 2)]
    found = diagnosed([electing(term), *missing])
    assert (found.cluster_cause, found.cure) == (
        cluster_cause,
        Cure.REPAIR if cluster_cause else Cure.RESTORE,
    )


@pytest.mark.parametrize(
    ("when", "cluster_cause"), [("after", ClusterCause.EXPIRED_CERTIFICATE), ("before", None)]
)
def test_without_the_files_etcdctl_shows_an_expired_certificate(when, cluster_cause):
    said = f"x509: certificate has expired or is not yet valid: current time 2026 is {when} 2025"
    answer = CommandOutcome(error=CommandFailed("etcdctl", 1, said))
    assert (
        diagnosed([silent(pod(running()), n, answer=answer) for n in range(3)]).cluster_cause == cluster_cause
    )


def test_an_expired_certificate_does_not_hide_that_a_majority_is_damaged():
    expired = [CertificateFile("etcd-0", "/tls.crt", Certificate(subject="etcd", not_after=NOW))]
    members = [answering(0, leader_id="0"), crashed(DAMAGED), crashed(DAMAGED, ordinal=2)]
    assert diagnosed(members, certificates=expired).cure is Cure.RESTORE


def test_nothing_is_defragmented_while_a_member_joins():
    full = serves(db_size=2**31, leader_id="a1")
    assert Installed().repair(full, full, full, majority=FULL).space
    joining = Installed().diagnosis(full, full, serves(leader_id="a1", learner=True), majority=FULL)
    assert joining.remedy.commands == []


def test_a_status_shows_a_full_database_if_the_alarms_may_not_be_listed():
    members = [answering(n, errors=["memberID:160  alarm:NOSPACE "]) for n in range(3)]
    assert "NOSPACE of etcd-0" in diagnosed(members).summary


@pytest.mark.parametrize(
    ("volume", "mount", "found"),
    [
        ({"secret": {"secretName": "s"}}, {}, ("s", "a.crt")),
        ({"secret": {"secretName": "s"}}, {"mountPath": "/tls/a.crt", "subPath": "b"}, ("s", "b")),
        ({"secret": {"secretName": "s"}}, {"mountPath": "/tls/a.crt", "subPathExpr": "$(POD).crt"}, None),
        (
            {
                "projected": {
                    "sources": [
                        {"secret": {"name": "t"}},
                        {"secret": {"name": "s", "items": [{"key": "b", "path": "a.crt"}]}},
                    ]
                }
            },
            {},
            ("s", "b"),
        ),
        ({"projected": {"sources": [{"secret": {"name": "t"}}, {"secret": {"name": "s"}}]}}, {}, None),
        ({"hostPath": {"path": "/"}}, {}, None),
    ],
)
def test_the_secret_of_a_file(volume, mount, found):
    container = {"volumeMounts": [{"name": "v", "mountPath": "/tls", **mount}]}
    template = PodTemplate({"spec": {"volumes": [{"name": "v", **volume}]}})
    assert secret_key_of(template, Container(container), "/tls/a.crt") == found


@pytest.mark.parametrize("field", ["subPath", "subPathExpr"])
@pytest.mark.parametrize(("hook", "deletes"), [({}, True), (HOOK, False)])
def test_certificate_on_a_sub_path_needs_a_new_pod_unless_its_deletion_could_do_harm(field, hook, deletes):
    mount = {"name": "tls", "mountPath": "/tls.crt", field: "a.crt"}
    installed = Installed(volumeMounts=[*CONTAINER["volumeMounts"], mount], **hook)
    installed.spec["volumes"] = [{"name": "tls", "secret": {"secretName": "s"}}]
    expired = [
        CertificateFile(f"etcd-{n}", "/tls.crt", Certificate(subject="etcd", not_after=NOW)) for n in (0, 2)
    ]
    advice = str(remedy_to_renew(installed.observation(*[waits("")] * 3), expired))
    assert "only a new pod gets a new file" in advice.lower()
    assert ("then delete pods etcd-0 and etcd-2, one at a time" in advice) is deletes
    assert ("may lack a quorum" in advice) is deletes
    assert ("Do not delete etcd-0, because its preStop hook" in advice) is not deletes


@pytest.mark.parametrize("mount", [{}, {"subPath": "tls"}])
def test_unread_certificate_is_said_to_need_no_restart_only_if_the_kubelet_updates_it(mount):
    installed = Installed(
        volumeMounts=[*CONTAINER["volumeMounts"], {"name": "tls", "mountPath": "/tls", **mount}]
    )
    said = "x509: certificate has expired or is not yet valid: current time 2026 is after 2025"
    answer = CommandOutcome(error=CommandFailed("etcdctl", 1, said))
    observed = installed.observation(*[waits("")] * 3)
    observed = replace(
        observed,
        members=[replace(member, answer=answer) for member in observed.members],
        certificates_in_pods=CertificatesInPods(["/tls/a.crt"]),
    )
    advice = str(assess(observed).next.remedy)
    assert ("restart nothing" in advice, "Only a new pod" in advice) == (not mount, bool(mount))
