"""A finding says no more than its evidence shows, and its advice fits what was observed."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.evidence.etcd_log import has_failed_for_alarm, unfinished_defragmentation
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation import container
from replace_etcd.diagnosis.observation.container import with_container_files
from replace_etcd.diagnosis.observation.peers import reach_of
from replace_etcd.diagnosis.observation.value import MajorityView, PeerTrial, Reach
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.objects import PersistentVolume
from replace_etcd.kubernetes.placement.binding import KEPT_FOR
from replace_etcd.models.etcd_diagnosis import ActionKind, ClusterCause
from replace_etcd.models.plan import Member
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis import recording
from tests.unit.diagnosis.installed import Installed, crashes, serves, unreachable, waits

UNKNOWN = ex.line("fatal", "the moon is full")


def with_last(state, **evidence):
    observed = Installed(resources={"limits": {"cpu": "1"}}).observation(serves(), serves(), state)
    return replace(observed, members=[*observed.members[:2], replace(observed.members[2], **evidence)])


def entry_of_last(observed):
    return incident_of(observed).findings["etcd-2"].entry.name


@pytest.mark.parametrize(
    ("error", "of_peer", "domain", "spec", "entry"),
    [
        ("connect: network is unreachable", None, "", {}, "network"),
        ("i/o timeout", Reach.REACHED, "", {}, "network"),
        ("i/o timeout", Reach.NO_ANSWER, "", {}, "DNS"),
        ("read: connection refused", None, "cluster.local", {}, "DNS"),
        ("no such host", None, "corp.example", {}, "cluster domain"),
        ("server misbehaving", None, "corp.example", {}, "cluster domain"),
        ("no such host", None, "cluster.local", {}, "unknown name"),
        ("no such host", None, "", {}, "unknown name"),
        ("no such host", None, "", {"hostNetwork": True}, "resolver of the node"),
        ("no such host", None, "", {"dnsPolicy": "Default"}, "resolver of the node"),
    ],
)
def test_failed_lookup_is_compared_with_the_peers_and_the_resolver(error, of_peer, domain, spec, entry):
    log = unreachable(f"dial tcp: lookup etcd-0.etcd.tenant.svc.cluster.local on 10.96.0.10:53: {error}")
    observed = with_last(waits(log), cluster_domain=domain)
    observed.pods["etcd-2"]["spec"] |= spec
    trials = [PeerTrial("etcd-0", "etcd-2", "http://etcd-2.etcd:2380", of_peer)] if of_peer else []
    assert entry_of_last(replace(observed, peer_trials=trials)) == entry


@pytest.mark.parametrize(
    ("log", "text", "expected"),
    [
        (
            "lookup a",
            "search my-svc.svc.corp.example svc.corp.example. corp.example\n",
            ("corp.example", None),
        ),
        ("took too long" * 20, "usage_usec 5\nnr_periods 200\nnr_throttled 150\n", ("", 0.75)),
        ("took too long" * 20, "nr_periods 0\nnr_throttled 0\n", ("", None)),
        ("took too long", "search svc.a\nnr_periods 200\nnr_throttled 150\n", ("", None)),
    ],
)
async def test_files_of_a_container_are_read_if_its_log_gives_a_reason(log, text, expected):
    async def execute(*_, **__):
        return CommandResult(text, "", 0)

    member = await with_container_files(
        SimpleNamespace(execute=execute), "tenant", with_last(waits(log)).members[2]
    )
    assert (member.cluster_domain, member.throttled) == expected


@pytest.mark.parametrize("error", ["write: broken pipe", "EOF", "use of closed network connection"])
def test_peer_that_closes_a_connection_has_been_reached(error):
    assert reach_of(f"context deadline exceeded: {error}") is Reach.REACHED


@pytest.mark.parametrize(("address", "entry"), [("fd00::a", "network"), ("fd00::b", "lost connection")])
def test_timeout_counts_for_the_present_ipv6_address_of_a_peer(address, entry):
    observed = with_last(waits(unreachable("dial tcp [fd00::a]:2380: i/o timeout")))
    observed.pods["etcd-0"]["status"]["podIP"] = address
    assert entry_of_last(observed) == entry


def test_clock_is_only_a_clue_about_a_member_that_hangs():
    diagnosis = assess(with_last(waits(ex.SERVED + ex.line("warn", "prober found high clock drift"))))
    assert (diagnosis.next.kind, "clock drift" in diagnosis.clues.warnings[0]) == (ActionKind.REPLACE, True)


def test_default_logger_of_3_4_is_understood():
    at = "2026-01-01 03:00:00.000000"
    begun = f"{at} N | etcdserver/api/v3rpc: starting to defragment the storage backend...\n"
    finished = f"{at} N | etcdserver/api/v3rpc: finished defragmenting the storage backend\n"
    assert (unfinished_defragmentation(begun), unfinished_defragmentation(begun + finished)) == (ex.NOW, None)
    assert has_failed_for_alarm(
        f"{at} W | etcdserver/api/etcdhttp: /health error due to memberID:1 alarm:NOSPACE\n"
    )


@pytest.mark.parametrize(
    ("states", "kind"),
    [
        ([serves(), serves(), crashes(UNKNOWN)], ActionKind.REPAIR),
        ([crashes(UNKNOWN)], ActionKind.REPAIR),
        ([serves(), serves() | {"state": ex.running(60)}, crashes(UNKNOWN)], ActionKind.REPLACE),
        ([serves(), serves(), crashes(ex.DAMAGED)], ActionKind.REPLACE),
        ([crashes(ex.DAMAGED), crashes(ex.DAMAGED), crashes(UNKNOWN)], ActionKind.RESTORE),
    ],
)
def test_input_with_which_no_member_has_started_comes_first_after_an_unknown_crash(states, kind):
    etcd = Installed()
    etcd.stateful_set["metadata"]["creationTimestamp"] = "2025-01-01T00:00:00Z"
    changed_at = {"ConfigMap options": ex.NOW - timedelta(minutes=5)}
    action = assess(replace(etcd.observation(*states), changed_at=changed_at)).next
    assert (action.kind, "ConfigMap options" in action.remedy.sentence) == (kind, kind is ActionKind.REPAIR)


@pytest.mark.parametrize(
    ("kind", "path", "of_pod", "helps"),
    [
        ("local", "/data/etcd", {}, True),
        ("local", "/data/etcd", {"securityContext": {"fsGroup": 1001}}, False),
        ("hostPath", "/data/etcd", {}, False),
        ("nfs", "/data/etcd", {}, False),
        ("hostPath", "/token/key", {}, True),
    ],
)
def test_fs_group_is_advised_only_where_it_can_help(kind, path, of_pod, helps):
    etcd = Installed(securityContext={"runAsUser": 1001})
    etcd.spec |= of_pod
    observed = etcd.observation(
        serves(), serves(), crashes(ex.line("fatal", f"open {path}: permission denied"))
    )
    observed.members[2].volumes["data-etcd-2"] = PersistentVolume({"spec": {kind: {"path": "/srv"}}})
    assert ("fsGroup" in str(assess(observed).next.remedy)) == helps


@pytest.mark.parametrize("annotations", [{}, {KEPT_FOR: "tenant/data-etcd-0"}])
def test_volume_that_a_run_has_left_is_not_offered_as_data(annotations):
    volume = {
        "metadata": {"name": "old", "annotations": annotations},
        "spec": {"claimRef": {"name": "data-etcd-0"}},
    }
    observed = replace(
        Installed().observation(crashes(ex.DAMAGED)), released_volumes=[PersistentVolume(volume)]
    )
    assert ("PersistentVolume old" in assess(observed).summary) == (not annotations)


@pytest.mark.parametrize(
    ("error", "mount", "is_offered"),
    [
        ("bad superblock", {}, True),
        ("bad superblock", {"readOnly": True}, False),
        ('secret "a" not found', {}, False),
    ],
)
def test_move_is_offered_only_if_a_new_volume_can_help(error, mount, is_offered):
    etcd = Installed(volumeMounts=[{"name": "data", "mountPath": "/data", **mount}])
    state = {
        "state": {"waiting": {"reason": "ContainerCreating"}},
        "events": [ex.event("FailedMount", error)],
    }
    assert ("--new-volume" in str(etcd.diagnosis(serves(), serves(), state).next.remedy)) == is_offered


def test_only_member_is_asked_as_root_by_a_command_that_accepts_one_member():
    observed = replace(recording.load("password-outlives-its-release")[0], lacks_root_secret=False)
    assert assess(observed).next.remedy.command_values[0].name == "recover"


@pytest.mark.parametrize(("periods", "throttled", "share"), [(20, 18, 0.9), (3, 3, 0.15), (20, 0, 0.01)])
async def test_throttling_after_a_long_uptime_is_sampled(periods, throttled, share, monkeypatch):
    monkeypatch.setattr(container, "SAMPLE_SECONDS", 0)
    counters = iter([(10000, 100), (10000 + periods, 100 + throttled)])

    async def execute(*_, **__):
        return CommandResult("nr_periods {}\nnr_throttled {}\n".format(*next(counters)), "", 0)

    member = with_last(waits("took too long" * 5)).members[2]
    member = await with_container_files(SimpleNamespace(execute=execute), "tenant", member)
    assert member.throttled == share


def test_silent_member_that_still_leads_is_named():
    listed = [
        Member(id=f"a{n}", name=f"etcd-{n}", peer_urls=[f"http://etcd-{n}.etcd:2380"]) for n in range(3)
    ]
    follows = serves(leader_id="a2")
    action = Installed().diagnosis(follows, follows, waits(ex.SERVED), majority=MajorityView(listed)).next
    assert (action.kind, "still follow etcd-2" in action.remedy.sentence) == (ActionKind.WAIT, True)


@pytest.mark.parametrize("endpoint", ["peer", "client"])
def test_reason_for_rejecting_a_peer_is_quoted_instead_of_the_alert(endpoint):
    reason = "tls: failed to verify certificate: x509: certificate specifies an incompatible key usage"
    log = ex.line("warn", f"rejected connection on {endpoint} endpoint", reason)
    diagnosis = assess(with_last(waits(log + unreachable("remote error: tls: bad certificate"))))
    assert ("key usage" in diagnosis.summary) == (endpoint == "peer")
    assert "clientAuth" in diagnosis.next.remedy.sentence


def test_cluster_that_has_never_formed_keeps_the_clues_to_an_unknown_cause():
    log = ex.line("info", "a0 [logterm: 1, index: 3] sent MsgPreVote request to a1 at term 1")
    diagnosis = Installed().diagnosis(*[waits(log + unreachable("Forbidden"))] * 3)
    assert diagnosis.cluster_cause is ClusterCause.NEVER_FORMED
    assert diagnosis.summary.startswith("The cause is not known.")
    assert "prober detected" in diagnosis.clues.warnings[0]
