"""The cases of the steps in `activities/recovery/cluster.py`."""

from dataclasses import replace

from replace_etcd.etcd.etcdctl import Alarm
from replace_etcd.kubernetes.cluster import CLAIM, POD, STATEFUL_SET, VOLUME, CommandResult
from replace_etcd.models.data_volume import ClaimedVolume, EmptyDir
from replace_etcd.models.phase import Phase
from tests.unit.wiring.situations.cluster import (
    DENIED,
    DONE,
    ETCD,
    FAILED,
    FIRST,
    LAST,
    NEW,
    PODS,
    SURVIVORS,
    listed,
    node_is,
    terminating,
)
from tests.unit.wiring.situations.recovery import DIAGNOSIS, HEALTH, STATUSES, during, member_is
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, answers, cases, fence, gone, members, put, target

denied = answers(
    {"first_ids.cluster_id": "c", "cluster.read_log": ""},
    try_other_accesses=Named(
        "",
        etcdctl=None,
        statuses={},
        health=Named("", denied=dict.fromkeys(PODS, "denied"), leader=None, statuses={}),
    ),
)

CASES = [
    *cases(
        "observe_members",
        during(Phase.SWITCHING),
        *(put(VOLUME, f"pv-{ordinal}", spec={"local": {"path": "/disk"}}) for ordinal in range(3)),
        also={
            "a node is lost": [node_is(False, "node-1"), answers(can_move=False)],
            "a volume can follow its pod": [node_is(False, "node-1"), answers(can_move=True)],
            "a claim is gone": [gone(CLAIM, f"data-{FIRST}")],
            "a claim is being deleted": [terminating(CLAIM, f"data-{FIRST}")],
            "an emptyDir has ended with its pod": [
                member_is(FIRST, volume=EmptyDir(name="data")),
                gone(POD, FIRST),
            ],
            "the StatefulSet was created again": [put(STATEFUL_SET, ETCD, metadata={"uid": "uid-other"})],
            "during the verification": [
                fence(phase=Phase.VERIFYING),
                gone(CLAIM, f"data-{FIRST}"),
                answers({"verdicts.failed_beside_quorum": [FIRST]}),
            ],
        },
        refused={
            "the StatefulSet is gone": [gone(STATEFUL_SET, ETCD)],
            "the StatefulSet has other claims": [member_is(FIRST, volume=ClaimedVolume(name="other"))],
            "the StatefulSet has another container": [target(container="other")],
            "too few volumes are left": [
                fence(phase=Phase.STARTING),
                gone(CLAIM, f"data-{FIRST}"),
                gone(CLAIM, f"data-{LAST}"),
            ],
        },
    ),
    *cases(
        "verify_recovery",
        during(Phase.VERIFYING),
        answers(
            {
                "verdicts.must_be_the_new_cluster": None,
                "Survivors.agreed_members": listed,
                "Survivors.run": DONE,
                "Survivors.alarms_by": [],
            },
            read_objects=Named(
                "objects",
                members=[Named(pod, name=pod, is_running=True) for pod in PODS],
                with_answers=lambda _: Named("answers"),
                stateful_set=None,
                pods=None,
            ),
            read_statuses=HEALTH,
            try_other_accesses=Named("", etcdctl=None, statuses=STATUSES, health=HEALTH),
            with_comparison=HEALTH,
        ),
        also={
            "etcd denies a write": [answers({"Survivors.run": DENIED})],
            "a member answers late": [
                answers(
                    try_other_accesses=InTurn(
                        Named("", etcdctl=None, statuses={FIRST: STATUSES[FIRST]}, health=HEALTH),
                        Named("", etcdctl=None, statuses=STATUSES, health=HEALTH),
                    )
                )
            ],
            "etcd denies even the status": [denied],
        },
        refused={
            "other members are listed": [members(*SURVIVORS, NEW)],
            "a write fails": [answers({"Survivors.run": FAILED})],
            "the data exceeds the quota": [
                answers({"Survivors.run": CommandResult("", "database space exceeded", 1)})
            ],
            "the hashes differ": [answers(with_comparison=replace(HEALTH, difference="hashes differ"))],
            "etcd has an alarm": [answers({"Survivors.alarms_by": [Alarm(member_id="a0", alarm="CORRUPT")]})],
            "a log names another cluster": [denied, answers(logged_cluster_ids={"other"})],
            "no leader is elected": [
                answers(
                    {"verdicts.why_no_leader": "no leader"},
                    try_other_accesses=Named(
                        "", etcdctl=None, statuses=STATUSES, health=Named("", denied=[], leader=None)
                    ),
                    diagnose=DIAGNOSIS,
                    START_SECONDS=0,
                )
            ],
        },
    ),
]
