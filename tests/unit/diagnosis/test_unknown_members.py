"""A member that could not be asked may be serving: its state, the diagnosis, and the request for a restore."""

from dataclasses import replace

import pytest

from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.evidence.member_state import Down, Gap, states_in
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.value import Logs, MajorityView, PeerTrial, Reach
from replace_etcd.diagnosis.repair.decision import repair_of, why_not_repaired
from replace_etcd.etcd.etcdctl import NOBODY, PASSWORD_REJECTED
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.models.plan import Verdict
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.recovery.need import check_next_action
from tests.support.remedies.form import faults_of
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import (
    NEEDS_QUORUM,
    Installed,
    crashes,
    full,
    peer_added,
    serves,
    unreachable,
)
from tests.unit.diagnosis.unasked import CAMPAIGNS, CLOSED_PORT, FAILURES, TURNED_AWAY, failure

NOT_PUBLISHED = ex.line("warn", "failed to publish local member to cluster through raft")
MISSES_PEER = unreachable("dial tcp 10.0.0.2:2380: connect: connection refused")
LEADERLESS, DAMAGED = serves(leader_id=NOBODY), crashes(ex.DAMAGED)


def silent(answer, log=ex.SERVED + MISSES_PEER, *, is_ready=True):
    member = {"state": ex.running(), "answer": answer, "logs": Logs(log, recent=log)}
    return member | ({"status": {}} if is_ready else {})


def refusals(observed, **request):
    checks = check_next_action(RecoveryRequest(user_cluster="tenant", **request), observed, assess(observed))
    return [check for check in checks if check.verdict is Verdict.REFUSE]


@pytest.mark.parametrize("request_fields", [{}, {"source": "etcd-0"}, {"from_snapshot": "a.db"}])
@pytest.mark.parametrize("answer", FAILURES.values(), ids=FAILURES)
def test_ready_majority_that_cannot_be_asked_is_not_restored(answer, request_fields):
    log = ex.SERVED + peer_added(1, "https://etcd-1.etcd.tenant.svc.cluster.local:2380") + MISSES_PEER
    observed = Installed().observation(silent(answer, log), silent(answer, log), DAMAGED)
    diagnosis = assess(observed)
    assert diagnosis.summary.startswith("etcd may be serving: etcd-0 and etcd-1 could not be asked.")
    assert (diagnosis.cure, diagnosis.root_cause) == (Cure.UNKNOWN, None)
    assert diagnosis.of("etcd-0").cause is Cause.NOT_ASKED
    assert faults_of(diagnosis.next.remedy) == []
    (refusal,) = refusals(observed, **request_fields)
    assert not any(word in f"{diagnosis.next.remedy} {refusal.remedy}" for word in ("recover", "delete"))


@pytest.mark.parametrize("answer", TURNED_AWAY.values(), ids=TURNED_AWAY)
@pytest.mark.parametrize("is_ready", [True, False])
def test_advice_names_the_setting_that_reaches_the_members(answer, is_ready):
    diagnosis = Installed().diagnosis(*[silent(answer, is_ready=is_ready)] * 3)
    assert "set REPLACE_ETCD_CLIENT_ENDPOINT" in str(diagnosis.next.remedy)


def test_advice_names_that_setting_if_only_the_client_port_is_silent():
    observed = Installed().observation(*[silent(ex.NO_ANSWER, ex.SERVED)] * 3)
    trials = [PeerTrial("etcd-0", pod, f"http://{pod}:2380", Reach.REACHED) for pod in ex.NAMES[1:]]
    remedy = assess(replace(observed, peer_trials=trials)).next.remedy
    assert "REPLACE_ETCD_CLIENT_ENDPOINT" in str(remedy)


def test_rejection_of_our_own_certificate_is_no_fault_of_the_members():
    rejected = ex.line("warn", "rejected connection", "tls: client didn't provide a certificate")
    member = silent(failure("remote error: tls: certificate required"), ex.SERVED + rejected)
    diagnosis = Installed().diagnosis(member, member, member)
    assert diagnosis.of("etcd-0").cause is Cause.CERTIFICATE
    assert "set REPLACE_ETCD_CA_FILE" in str(diagnosis.next.remedy)


@pytest.mark.parametrize("answer", [CLOSED_PORT, failure(f"etcdserver: {PASSWORD_REJECTED}")])
def test_one_member_may_be_the_whole_cluster(answer):
    (refusal,) = refusals(Installed().observation(silent(answer), DAMAGED, DAMAGED), source="etcd-0")
    assert refusal.evidence.startswith("etcd may be serving: etcd-0 could not be asked")


def test_members_that_deny_the_password_are_not_restored_from_a_named_source():
    denying = silent(failure(f"etcdserver: {PASSWORD_REJECTED}"))
    assert refusals(Installed().observation(denying, denying, denying), source="etcd-0")


def test_follower_of_a_silent_leader_is_no_witness_of_a_hang():
    assert refusals(Installed().observation(silent(ex.NO_ANSWER), serves(), DAMAGED), source="etcd-0")


@pytest.mark.parametrize(
    "members",
    [
        (LEADERLESS, DAMAGED, DAMAGED),
        (LEADERLESS, silent(ex.NO_ANSWER), silent(ex.NO_ANSWER)),
        (silent(ex.NO_ANSWER, is_ready=False),) * 3,
        (silent(ex.NO_ANSWER, CAMPAIGNS),) * 3,
        (silent(ex.NO_ANSWER, NOT_PUBLISHED),) * 3,
        (silent(CLOSED_PORT, "waiting for etcd-0\n"),) * 3,
        (LEADERLESS, silent(CLOSED_PORT, ex.DAMAGED), silent(ex.REFUSED_EXEC, ex.DAMAGED)),
    ],
    ids=["survivor", "hung and Ready", "hung", "campaigns", "not published", "in scripts", "just crashed"],
)
def test_quorum_that_is_known_to_be_lost_is_restored(members):
    observed = Installed().observation(*members)
    assert "may be serving" not in assess(observed).summary
    assert refusals(observed, source="etcd-0") == []


def test_plan_beside_an_unknown_minority_begins_with_the_doubt():
    observed = Installed().observation(silent(ex.NO_ANSWER), DAMAGED, DAMAGED)
    assert assess(observed).summary.startswith("etcd may be serving: etcd-0 could not be asked.")
    assert refusals(observed) == []


def test_script_that_hides_the_log_of_a_member_that_passes_its_probe_proves_nothing():
    observed = Installed(readinessProbe=NEEDS_QUORUM).observation(silent(CLOSED_PORT, "starting\n"))
    assert states_in(observed)["etcd-0"].gap is Gap.UNREACHED


@pytest.mark.parametrize(
    ("answer", "reach", "cause"),
    [
        (ex.NO_ANSWER, Reach.NO_ANSWER, Cause.HANGS),
        (ex.NO_ANSWER, Reach.REACHED, Cause.NOT_ASKED),
        (CLOSED_PORT, Reach.NO_ANSWER, Cause.NOT_ASKED),
    ],
)
def test_ready_member_is_replaced_only_if_it_is_seen_to_hang(answer, reach, cause):
    members = serves(), serves(), silent(answer, ex.SERVED)
    observed = Installed().observation(*members, majority=MajorityView(ex.LISTED))
    observed = replace(observed, peer_trials=[PeerTrial("etcd-0", "etcd-2", "http://etcd-2:2380", reach)])
    assert assess(observed).of("etcd-2").cause is cause
    assert (states_in(observed)["etcd-2"] == Down()) is (cause is Cause.HANGS)


@pytest.mark.parametrize(("revision", "is_down"), [(2, True), (1, False)])
def test_pod_that_fails_with_a_new_template_beside_a_quorum_is_down(revision, is_down):
    old, last = serves() | {"revision": 1}, silent(CLOSED_PORT, is_ready=False) | {"revision": revision}
    observed = Installed().change(args=["--listen-client-urls=http://0.0.0.0:1"]).observation(old, old, last)
    assert (states_in(observed)["etcd-2"] == Down()) is is_down


def test_members_do_not_restart_together_because_one_could_not_be_asked():
    observed = full(Installed())
    unasked = replace(observed.members[2], answer=CLOSED_PORT)
    incident = incident_of(replace(observed, members=[*observed.members[:2], unasked]))
    assert repair_of(incident) is None
    assert "etcd-2 may be serving" in str(why_not_repaired(incident))
