"""There is one next action: the command that it names accepts the observation, and no command advises another."""

import asyncio
from dataclasses import replace

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.etcd.command_results import CommandOutcome
from replace_etcd.etcd.etcdctl import NOBODY, Alarm, HashKv, MemberStatus
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps
from replace_etcd.models.etcd_diagnosis import ActionKind, Cure
from replace_etcd.models.plan import Findings, Member, Verdict
from replace_etcd.models.recovery import Candidate, Reading, RecoveryMember, RecoveryRequest, RecoveryTarget
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.observation.value import Logs, MajorityView, MemberEvidence, NodeEvidence, of_objects
from replace_etcd.preflight.etcd import check_members
from replace_etcd.preflight.members.cause import check_cause
from replace_etcd.preflight.members.survivors import check_alarms, check_hashes, check_statuses
from replace_etcd.preflight.state import PreflightState
from replace_etcd.recovery.findings import check_need, check_next_action
from tests.support.scripted_etcd import ScriptedEtcd
from tests.unit.diagnosis import examples as ex

ACCESS = EtcdctlAccess(endpoint="http://127.0.0.1:2379", cacert="", cert="", key="")
TOOLS = ScriptedEtcd().tools()
SERVING = ("healthy", "lags", "differs", "learner")
DOWN = {
    "damaged": {"pod": ex.pod(ex.BACK_OFF, {"exitCode": 1}), "logs": Logs(ex.DAMAGED)},
    "removed": {"pod": ex.pod(ex.BACK_OFF, {"exitCode": 1}), "logs": Logs(ex.DAMAGED)},
    "hangs": {"pod": ex.pod(ex.running()), "logs": Logs(ex.SERVED)},
    "node down": {"pod": ex.pod(ex.running()), "node": NodeEvidence("node", is_ready=False)},
    "image": {"pod": ex.pod({"waiting": {"reason": "ImagePullBackOff"}}, restarts=0)},
    "out of memory": {"pod": ex.pod(ex.BACK_OFF, {"exitCode": 137, "reason": "OOMKilled"})},
    "starting": {"pod": ex.pod({"waiting": {"reason": "ContainerCreating"}}, restarts=0)},
    "no pod": {"pod": None, "answer": None},
    "exec refused": {"pod": ex.pod(ex.running()), "answer": ex.REFUSED_EXEC},
}
FATES = st.one_of(
    st.just("healthy"), st.just("damaged"), st.sampled_from([*SERVING, *DOWN, "cut off", "own cluster"])
)


def observation(fates, beyond=None, alarm=None):
    """An etcd whose pods have these fates. `beyond` is a further listed member: "with claim", or "without claim"."""
    names = [f"etcd-{n}" for n in range(len(fates) + bool(beyond))]
    listed = [
        Member(
            id=f"a{n}",
            name=name,
            peer_urls=[f"http://{name}.etcd:2380"],
            learner=fates[n : n + 1] == ["learner"],
        )
        for n, name in enumerate(names)
        if fates[n : n + 1] != ["removed"]
    ]
    voting = [n for n, fate in enumerate(fates) if fate in SERVING and fate != "learner"]
    has_leader = 2 * len(voting) > sum(not each.learner for each in listed)
    leader = f"a{max(voting, key=lambda n: fates[n] == 'healthy')}" if has_leader else NOBODY

    def member(n, fate):
        status = {
            "member_id": f"a{n}",
            "cluster_id": "c",
            "version": "3.6.9",
            "leader_id": leader,
            "revision": 5,
        }
        status |= dict.fromkeys(("raft_index", "raft_applied_index"), 9 if fate == "lags" else 9000)
        status |= {
            "learner": {"learner": True},
            "cut off": {"leader_id": NOBODY},
            "own cluster": {"cluster_id": f"d{n}", "leader_id": f"b{n}", "member_id": f"b{n}", "revision": 1},
        }.get(fate, {})
        answering = {"pod": ex.pod(ex.running()), "answer": CommandOutcome(value=MemberStatus(**status))}
        fields = {"answer": ex.NO_ANSWER, **DOWN[fate]} if fate in DOWN else answering
        pod = fields["pod"] and fields["pod"] | {"metadata": {"name": names[n], "uid": names[n]}}
        return MemberEvidence(names[n], "etcd", **fields | {"pod": pod})

    flags = [f"--initial-cluster={','.join(f'{name}=http://{name}.etcd:2380' for name in names)}"]
    spec = {
        "containers": [{"name": "etcd", "image": "etcd", "args": [*flags, "--initial-cluster-state=new"]}]
    }
    claims = [{"metadata": {"name": "data"}}]
    spec = {
        "replicas": len(fates),
        "template": {"metadata": {}, "spec": spec},
        "volumeClaimTemplates": claims,
    }
    objects = of_objects({**ex.STATEFUL_SET, "spec": spec}, "etcd", ConfigMaps(), {})
    former = [MemberEvidence(name, "etcd", None, claims=claims) for name in names[len(fates) :]]
    former *= beyond == "with claim"
    observed = replace(objects, members=[*map(member, range(len(fates)), fates)], now=ex.NOW, etcdctl=ACCESS)
    if not has_leader:  # a member that leads itself lists only itself
        alone = [
            Member(id=each.member_id, name=pod, peer_urls=[]) for pod, each in observed.following.items()
        ]
        return replace(observed, former=former, majority=MajorityView(alone or None))
    hashes = {
        names[n]: HashKv(hash=n + 2 if fates[n] == "differs" else 1, compact_revision=1) for n in voting
    }
    alarms = [Alarm(member_id=alarm[0], alarm=alarm[1])] if alarm else []
    return replace(observed, former=former, majority=MajorityView(listed, alarms, hashes))


def refusals_of_start(observed):
    """Run the preflight's checks of the members."""
    request = ReplacementRequest(user_cluster="tenant")
    state = PreflightState(TOOLS, request, Findings(), observed.stateful_set, container="etcd")

    async def check():
        await check_members(state, observed)
        if state.findings.may_go_on:
            check_cause(state)
            check_statuses(state)
            check_alarms(state, observed.majority.alarms)
        if not state.findings.refused:
            await check_hashes(state, None)

    asyncio.run(check())
    return [each for each in state.findings.checks if each.verdict is Verdict.REFUSE]


def refusals_of_recover(observed, fates):
    """Run the recovery's checks. A volume has what its member's fate says; that of a member that hangs, nothing."""
    findings, request, diagnosis = Findings(), RecoveryRequest(user_cluster="tenant"), assess(observed)
    check_next_action(findings, request, observed, diagnosis)
    if not findings.refused and diagnosis.next.kind is not ActionKind.ADD_MEMBERS:
        candidates = [
            Candidate(name=each.name, reading=Reading.SERVING, revision=each.status.revision)
            if each.name in observed.following
            else Candidate(name=each.name, reading=Reading.COPY, revision=4, cluster_id="c")
            for each in observed.members
        ]
        doubtful = ("damaged", "removed", "hangs", "node down", "own cluster", "exec refused")
        unsound = [each.name for each, fate in zip(observed.members, fates, strict=True) if fate in doubtful]
        target = RecoveryTarget.model_construct(
            stateful_set="etcd",
            members=[RecoveryMember.model_construct(pod=each.name) for each in observed.members],
            candidates=candidates,
            source=next((each for each in candidates if each.reading is Reading.COPY), None),
            serving_revision=max((each.revision for each in observed.following.values()), default=0),
        )
        check_need(findings, target, request, unsound, diagnosis.next)
    return [each for each in findings.checks if each.verdict is Verdict.REFUSE]


def runs_in(commands):
    return {each.split()[1] for each in commands if each.startswith("replace-etcd ")} & {"start", "recover"}


@settings(max_examples=300, derandomize=True, deadline=None, suppress_health_check=list(HealthCheck))
@given(
    fates=st.sampled_from([3, 3, 4, 5, 5, 7]).flatmap(
        lambda size: st.lists(FATES, min_size=size, max_size=size)
    ),
    beyond=st.sampled_from([None, None, None, None, "with claim", "without claim"]),
    alarm=st.none()
    | st.none()
    | st.tuples(st.sampled_from(["a0", "a1", "f"]), st.sampled_from(["NOSPACE", "CORRUPT"])),
)
@example(fates=["healthy", "differs", "damaged"], beyond=None, alarm=None)
@example(fates=["healthy", "damaged", "healthy", "damaged", "healthy"], beyond=None, alarm=None)
@example(fates=["healthy", "damaged", "healthy"], beyond=None, alarm=("f", "NOSPACE"))
def test_the_advised_command_never_refuses_with_other_advice(fates, beyond, alarm):
    observed = observation(fates, beyond, alarm)
    action = assess(observed).next
    start, recover = refusals_of_start(observed), refusals_of_recover(observed, fates)
    if action.kind is ActionKind.REPLACE:
        assert (start, runs_in(action.way_out.commands)) == ([], {"start"})
    if action.kind in (ActionKind.RESTORE, ActionKind.ADD_MEMBERS):
        assert (recover, runs_in(action.way_out.commands)) == ([], {"recover"})
    assert runs_in(each for check in start for each in check.commands) <= runs_in(action.way_out.commands) - {
        "start"
    }
    assert runs_in(each for check in recover for each in check.commands) <= runs_in(
        action.way_out.commands
    ) - {"recover"}


@pytest.mark.parametrize(
    ("fates", "beyond", "kind", "words"),
    [
        ("healthy healthy healthy", None, "nothing", "nothing is to be replaced"),
        ("healthy damaged healthy", None, "replace", "replace etcd-1: replace-etcd start"),
        ("healthy starting healthy", None, "wait", "until the container has started"),
        ("healthy damaged lags", None, "wait", "has caught up"),
        ("healthy healthy lags", None, "repair", "check the disk"),
        ("healthy image healthy", None, "repair", "make the image available"),
        ("healthy differs damaged", None, "decide", "Decide whose data is right"),
        ("healthy damaged healthy damaged healthy", None, "repair", "remove a3; then `replace-etcd recover`"),
        ("healthy removed healthy removed healthy", None, "add_members", "replace-etcd recover"),
        ("healthy damaged healthy differs healthy", None, "repair", "remove etcd-3 first"),
        ("healthy differs healthy removed healthy", None, "repair", "--initial-cluster does not name"),
        ("healthy removed removed", None, "add_members", "replace-etcd recover"),
        ("healthy damaged damaged", None, "restore", "replace-etcd recover"),
        ("healthy image damaged", None, "repair", "try this before a restore"),
        ("healthy healthy", "with claim", "repair", "scale statefulset etcd --replicas=3"),
        ("healthy healthy healthy", "without claim", "repair", "member remove a3"),
        ("healthy", "with claim", "repair", "scale statefulset etcd --replicas=2"),
    ],
)
def test_each_kind_of_action(fates, beyond, kind, words):
    action = assess(observation(fates.split(), beyond)).next
    assert (action.kind, words in str(action.way_out)) == (kind, True), action


def test_a_slow_survivor_is_named_beside_the_failed_member():
    diagnosis = assess(observation(["healthy", "damaged", "lags"]))
    assert (diagnosis.cure, "The other two answer. etcd-2 is 8991 Raft" in diagnosis.summary) == (
        Cure.REPLACE,
        True,
    )
