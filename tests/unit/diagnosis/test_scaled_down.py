"""Volumes of members that a scale-down has left without a pod come before any restore."""

from dataclasses import replace

import pytest

from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.observation.value import Logs, MemberEvidence, Observation
from replace_etcd.kubernetes.objects import Claim, Container
from replace_etcd.models.etcd_diagnosis import Cure, RootCause
from tests.unit.diagnosis.examples import DAMAGED, NOW, STATEFUL_SET, answering, crashed, line
from tests.unit.diagnosis.installed import NEEDS_QUORUM, Installed, serves

CLAIMS = {"etcd-1": "data-etcd-1", "etcd-2": "data-etcd-2"}
FORMER = [
    MemberEvidence(pod, "etcd", None, claims=[Claim({"metadata": {"name": name}})])
    for pod, name in CLAIMS.items()
]
OF_ONE = STATEFUL_SET.with_fields({"spec": {"replicas": 1}})


@pytest.mark.parametrize("member", [crashed(DAMAGED, ordinal=0), answering(0, leader_id="0")])
def test_without_a_quorum_the_remedy_is_to_scale_back(member):
    assert diagnose(Observation(OF_ONE, [member], NOW)).cure is Cure.RESTORE
    diagnosis = diagnose(Observation(OF_ONE, [member], NOW, former=FORMER))
    assert diagnosis.cure is Cure.REPAIR
    assert diagnosis.remedy.commands == ["kubectl -n tenant scale statefulset etcd --replicas=3"]


@pytest.mark.parametrize(
    ("initial_cluster", "pods"),
    [
        ("etcd-0=https://etcd-0.etcd:2380,etcd-1=https://etcd-1.etcd:2380", ["etcd-1"]),
        ("a=https://etcd-0.etcd.$(NS):2380,b=https://etcd-1.etcd.$(NS):2380,c=http://etcd-2:2380", [*CLAIMS]),
        ("etcd-0=https://etcd-0.etcd:2380", []),
        ("$(PEERS)", [*CLAIMS]),
        ("${NAME}-0=https://${NAME}-0:2380", [*CLAIMS]),
        (None, [*CLAIMS]),
    ],
)
def test_a_claim_counts_unless_the_flags_show_that_its_member_is_gone(initial_cluster, pods):
    container = {"name": "etcd", "args": [f"--initial-cluster={initial_cluster}"] if initial_cluster else []}
    assert (
        list(
            Observation(OF_ONE, [], NOW, container=Container(container), former=FORMER).claims_without_replica
        )
        == pods
    )


@pytest.mark.parametrize(("looks_for_peer", "cause"), [(True, RootCause.SCALED_DOWN), (False, None)])
def test_a_member_that_looks_for_a_former_pod_shows_the_scale_down_in_spite_of_its_flags(
    looks_for_peer, cause
):
    log = line("warn", "prober detected unhealthy status", "dial tcp: lookup etcd-2.etcd: no such host")
    member = replace(answering(0, leader_id="0"), logs=Logs(log, recent=log * looks_for_peer))
    container = {"name": "etcd", "args": ["--initial-cluster=etcd-0=https://etcd-0.etcd:2380"]}
    diagnosis = diagnose(Observation(OF_ONE, [member], NOW, container=Container(container), former=FORMER))
    scales_back = "kubectl -n tenant scale statefulset etcd --replicas=3" in diagnosis.remedy.commands
    assert (diagnosis.root_cause, scales_back) == (cause, looks_for_peer)


@pytest.mark.parametrize(
    ("policy", "command"), [("Parallel", "kubectl -n"), ("OrderedReady", "replace-etcd recover")]
)
def test_recovery_scales_back_if_the_pods_would_be_held_back(policy, command):
    observed = Installed(policy, readinessProbe=NEEDS_QUORUM).observation(serves(leader_id="0"))
    (printed,) = diagnose(replace(observed, former=FORMER)).remedy.commands
    assert printed.startswith(command)
