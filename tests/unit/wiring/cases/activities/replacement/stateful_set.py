"""The cases of the steps in `activities/replacement/stateful_set.py`."""

import json

from replace_etcd.kubernetes.cluster import STATEFUL_SET
from replace_etcd.kubernetes.edits.halted_rollout import SET_MEANWHILE
from replace_etcd.models.errors import Unreachable
from replace_etcd.models.phase import Phase
from tests.unit.wiring.situations.cluster import (
    ETCD,
    ON_DELETE,
    ROLLING,
    new_pod,
    stateful_set,
    template,
    widened,
    with_service,
)
from tests.unit.wiring.situations.replacement import FORBIDDEN, PARTITION, during, edited, in_place, reached
from tests.unit.wiring.world import answers, attempt, cases, gone, inputs, put, target

halted = stateful_set(updateStrategy=ON_DELETE)
other_stateful_set = put(STATEFUL_SET, ETCD, metadata={"uid": "uid-other"})


def noted(strategy):
    return put(STATEFUL_SET, ETCD, metadata={"annotations": {SET_MEANWHILE: json.dumps(strategy)}})


CASES = [
    *cases(
        "join_existing_on_delete",
        during(Phase.PROTECTING),
        with_service,
        also={
            "the Service is forbidden": [answers({"headless_service.publish_all_pods": FORBIDDEN})],
            "the Service is forbidden after the removal": [
                target(is_removed=True),
                answers({"headless_service.publish_all_pods": FORBIDDEN}),
            ],
        },
        refused={
            "it was created again": [other_stateful_set],
            "somebody edits it": [stateful_set(updateStrategy=PARTITION)],
        },
    ),
    *cases("restore_initial_cluster_state", during(Phase.RESTORING), edited),
    *cases(
        "restore_update_strategy",
        during(Phase.RESTORING),
        halted,
        widened,
        also={
            "a pod would restart": [edited, new_pod(), stateful_set(template=template())],
            "the watchdog has replaced somebody's strategy": [noted(PARTITION)],
            "that strategy would restart a pod": [
                noted(ROLLING | {"rollingUpdate": {"partition": 1}}),
                edited,
                new_pod(),
                stateful_set(template=template()),
            ],
            "somebody has just set a strategy": [stateful_set(updateStrategy=PARTITION)],
            "the controller is behind": [put(STATEFUL_SET, ETCD, metadata={"generation": 2})],
        },
    ),
    *cases(
        "restore_flag_and_strategy",
        during(Phase.ROLLING_BACK),
        edited,
        widened,
        also={
            "nothing is edited": [stateful_set(template=template(), updateStrategy=ROLLING)],
            "a survivor has restarted": [new_pod(0)],
            "somebody has set a strategy": [stateful_set(updateStrategy=PARTITION)],
            "an earlier attempt has replaced that strategy": [
                stateful_set(template=template()),
                noted(PARTITION),
            ],
            "somebody has set the flag": [stateful_set(template=template("other"))],
            "the StatefulSet is deleted": [gone(STATEFUL_SET, ETCD)],
            "the Service is forbidden": [answers({"headless_service.restore_headless_service": FORBIDDEN})],
            "the Service cannot be reached": [
                attempt(4),
                answers({"headless_service.restore_headless_service": Unreachable("no route")}),
            ],
            "the Service still cannot be reached": [
                attempt(5),
                answers({"headless_service.restore_headless_service": Unreachable("no route")}),
            ],
        },
    ),
    *cases("note_hold", during(Phase.HELD), inputs(reason="it went wrong")),
    *cases(
        "stand_guard",
        during(Phase.HELD),
        reached(Phase.CLEANING),
        also={
            "no member is removed": [reached(Phase.DRAINING)],
            "in place": [in_place],
            "the flag is restored": [reached(Phase.RESTORING), halted],
            "the strategy is restored": [reached(Phase.RESTORING)],
        },
    ),
]
