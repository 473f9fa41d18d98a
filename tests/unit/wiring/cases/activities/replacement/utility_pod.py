"""The cases of the steps in `activities/replacement/utility_pod.py`."""

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.models.phase import Phase
from tests.unit.wiring.situations.replacement import GATED, UTILITY, during, our_pod, resumed, utility
from tests.unit.wiring.world import answers, attempt, cases, put

CASES = [
    *cases(
        "create_utility_pod",
        during(Phase.DRAINING),
        answers(
            {"lifecycle.until_started": None, "ContainerTrials.credentials": None},
            utility_pod=GATED.with_metadata({"name": UTILITY}),
        ),
        also={
            "a retry": [attempt(2), utility],
            "an earlier run has left one": [resumed, our_pod(UTILITY, "uid-utility", "earlier")],
        },
        refused={
            "somebody's pod has the name": [attempt(2), our_pod(UTILITY, "uid-utility", "other")],
            "ours mounts another volume": [attempt(2), utility, put(POD, UTILITY, spec={"volumes": []})],
        },
    ),
    *cases("delete_utility_pod", during(Phase.CLEANING), utility),
]
