"""With a defect put into the product, each command that reads ends at once, with one line and no traceback."""

import json
import re
import sys

import pytest

from replace_etcd.runtime.defects import DEFECT
from tests.support.clients.local_mode import person

pytestmark = pytest.mark.tier("ci")

WITH_A_DEFECT = """
from replace_etcd.cli.app import kubectl_main
from replace_etcd.kubernetes.client.admin_cluster import KubernetesCluster

async def execute(*_, **__):
    error = ValueError("no port")
    for _ in range(50):
        cause, error = error, ValueError("no port")
        error.__cause__ = cause
    error = ExceptionGroup("several", [TimeoutError(), error])
    raise error

KubernetesCluster.execute = execute
kubectl_main()
"""


@pytest.fixture
async def ann(backend, tmp_path):
    program = [sys.executable, "-c", WITH_A_DEFECT]
    async with person(tmp_path, backend.worker_kubeconfig, program=program) as somebody:
        yield somebody


def failed_steps(ann):
    logs = "".join((state / "worker.log").read_text() for state in ann.states)
    return [line for line in map(json.loads, logs.splitlines()) if line["event"] == "step failed"]


@pytest.mark.parametrize(
    ("command", "code"), [("diagnose", 1), ("survey", 1), ("doctor", 1), ("start", 3), ("recover", 3)]
)
async def test_a_defect_ends_the_command_after_one_attempt(ann, etcd, command, code):
    ended = await ann.runs(command, "-n", etcd.namespace, code=code)
    assert re.search(rf"{DEFECT}:[\s|]+ValueError: no port \(\w+\.py:\d+ in ", ended.text), ended.text
    expected = [] if command == "diagnose" else [(1, "ValueError: no port")]
    assert [(line["attempt"], line["exception"]) for line in failed_steps(ann)] == expected
    await etcd.is_untouched()


IN_THREE_STEPS = """
from temporalio import activity
from replace_etcd.runs import step
from replace_etcd.cli.app import kubectl_main
from tests.support.faults.lease import short_lease

def with_times(result, original=step._with_times):
    info = activity.info()
    changes = info.activity_type in ("cordon_node", "uncordon_node")
    if info.activity_type == "wait_until_failed_pod_is_gone" or (changes and info.attempt == 1):
        raise ValueError("no port")
    return original(result)

step._with_times = with_times
with short_lease():
    kubectl_main()
"""


async def test_a_change_and_its_compensation_are_retried_and_a_later_read_rolls_back(ann, etcd):
    ann.program = [sys.executable, "-c", IN_THREE_STEPS]
    ended = await ann.runs("start", "-n", etcd.namespace, "--yes", code=4)
    assert DEFECT in " ".join(ended.text.split()), ended.text
    assert [(line["activity"], line["error_type"]) for line in failed_steps(ann)] == [
        ("cordon_node", "ValueError"),
        ("wait_until_failed_pod_is_gone", "Defect"),
        ("uncordon_node", "ValueError"),
    ]
    await etcd.is_untouched()
