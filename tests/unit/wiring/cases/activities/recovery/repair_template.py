"""The cases of the steps in `activities/recovery/repair_template.py`."""

import json

from replace_etcd.kubernetes.cluster import CONFIG_MAP, SERVICE, STATEFUL_SET
from replace_etcd.kubernetes.edits.halted_rollout import FORMER, SUSPENDED
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.phase import Phase
from replace_etcd.models.remedy import Remedy
from tests.unit.wiring.situations.cluster import (
    ETCD,
    FIRST,
    LAST,
    ON_DELETE,
    PODS,
    REPLICA,
    ROLLING,
    later,
    new_pod,
    stateful_set,
    template,
    with_service,
)
from tests.unit.wiring.situations.recovery import IMAGE, OPTION, PROBE, part, repairing, state_with
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, answers, both, cases, fence, gone, inputs, put, target

with_probe = stateful_set(
    template={"spec": {"containers": [template()["spec"]["containers"][0] | {"livenessProbe": PROBE.before}]}}
)
mended = both(
    stateful_set(template=template(image="better"), updateStrategy=ON_DELETE),
    put(
        STATEFUL_SET,
        ETCD,
        metadata={
            "annotations": {
                FORMER: json.dumps(ROLLING),
                SUSPENDED: json.dumps([PROBE.model_dump(mode="json")]),
            },
            "managedFields": [{"manager": "replace-etcd"}],
        },
    ),
    put(CONFIG_MAP, "options", data={"quota": "2"}),
)
unreadable_healer = answers(
    read_healers=[Named("a healer", application=None)],
    must_be_paused=None,
    remedy_to_pause_healers=Remedy.of("pause it"),
)

CASES = [
    *cases(
        "change_template",
        repairing,
        with_probe,
        with_service,
        inputs(edits=[IMAGE, OPTION, PROBE], suspended=[PROBE], restarted=[LAST]),
        answers({"verdicts.stale_pods": {REPLICA: "uid-1"}}),
        also={
            "a pause is only stated": [unreadable_healer, inputs(is_pause_stated=True)],
            "the trial edit is reverted": [unreadable_healer, answers(wait_for=None)],
            "the Service is missing": [
                target(service_to_widen=""),
                gone(SERVICE, ETCD),
                part("repair", service={"clusterIP": "None"}),
            ],
            "the Service is wrong": [
                target(service_to_widen=""),
                part("repair", service={"clusterIP": "None", "publishNotReadyAddresses": True}),
            ],
            "the suspensions end": [
                mended,
                inputs(edits=[PROBE.inverse], suspended=[], only_if_healthy=True),
                answers(
                    {"verdicts.why_suspensions_stay": "", "verdicts.changes_disaster_recovery": True},
                    read_state=state_with(*PODS),
                ),
            ],
            "the suspensions stay": [
                mended,
                inputs(only_if_healthy=True),
                answers({"verdicts.why_suspensions_stay": "one is down"}, read_state=state_with()),
            ],
            "somebody has changed the ConfigMap": [put(CONFIG_MAP, "options", data={"quota": "3"})],
            "the Service has our field manager": [
                target(service_to_widen=""),
                part("repair", service={"clusterIP": "None"}),
                put(SERVICE, ETCD, metadata={"managedFields": [{"manager": "replace-etcd"}]}),
            ],
            "a healer reverts the trial edit later": [
                unreadable_healer,
                inputs(is_pause_stated=True),
                answers(
                    suspended_in=lambda world, _: later(5, stateful_set(updateStrategy=ROLLING), world) or []
                ),
            ],
        },
        refused={"somebody has changed the image": [stateful_set(template=template(image="theirs"))]},
    ),
    *cases(
        "resume_rollouts",
        repairing,
        mended,
        also={
            "no pod would restart": [new_pod(ordinal) for ordinal in range(3)],
            "somebody changes the template meanwhile": [
                answers(
                    would_restart=lambda world, *_: stateful_set(template=template(image="theirs"))(world)
                )
            ],
        },
    ),
    *cases(
        "take_change_back",
        repairing,
        with_probe,
        *(new_pod(ordinal) for ordinal in range(3)),
        mended,
        fence(phase=Phase.ROLLING_BACK),
        answers(
            {
                "verdicts.has_change_helped": False,
                "verdicts.pods_to_restart_in_rollback": {REPLICA: "uid-1"},
                "verdicts.pods_to_await_in_rollback": [LAST],
            },
            read_state=state_with(*PODS),
            is_as_planned=True,
            why_not_admitted="",
        ),
        also={
            "it has helped": [answers({"verdicts.has_change_helped": True})],
            "it is final": [part("repair", is_final=True)],
            "it has helped, but is not admitted": [
                answers(
                    {"verdicts.has_change_helped": True}, why_not_admitted=InTurn("a policy denies it", "")
                )
            ],
            "neither template is admitted": [
                answers({"verdicts.has_change_helped": True}, why_not_admitted="a policy denies it")
            ],
            "its owner has taken the template over": [
                stateful_set(updateStrategy=ROLLING),
                answers(is_as_planned=False),
            ],
            "somebody has changed the image": [stateful_set(template=template(image="theirs"))],
            "a sync could start a rollout": [answers({"verdicts.may_healer_start_rollout": True})],
            "a member is down": [
                answers({"verdicts.undoable_while_unhealthy": [IMAGE]}, read_state=state_with(FIRST))
            ],
            "a marker may be left": [answers({"verdicts.changes_disaster_recovery": True})],
            "in a restore": [part("repair", is_part_of_restore=True)],
            "the StatefulSet is gone": [answers(read_state=PreconditionFailed("it is gone"))],
            "it has helped, and somebody has changed the image": [
                stateful_set(template=template(image="theirs")),
                answers({"verdicts.has_change_helped": True}),
            ],
        },
    ),
]
