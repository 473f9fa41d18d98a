"""A lasting refusal of a Pod ends a step at once; and a missing program is the same with every container runtime."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from replace_etcd.diagnosis.observation.access import NO_SHELL
from replace_etcd.kubernetes.client.responses import command_result
from replace_etcd.kubernetes.edits.patches import UNFENCED
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods import lifecycle
from replace_etcd.models.errors import ALWAYS_FINAL, FINAL, Forbidden, Invalid, OutcomeUnknown, PodRefused

POD = Pod({"metadata": {"name": "etcd-1-learner", "namespace": "tenant"}})
QUOTA = Forbidden(403, "Forbidden", "exceeded quota: tight, requested: count/pods=1, used: count/pods=3")
POLICY = Invalid(422, "Invalid", "ValidatingAdmissionPolicy 'owners' denied request")


@pytest.fixture
def answering(monkeypatch):
    monkeypatch.setattr(lifecycle, "PAUSE_SECONDS", 0)
    monkeypatch.setattr(lifecycle, "report_progress", print)
    return lambda *answers: SimpleNamespace(cluster=SimpleNamespace(create=AsyncMock(side_effect=answers)))


async def test_a_quota_gets_time_to_notice_a_stopped_pod(answering):
    assert await lifecycle.create(answering(QUOTA, QUOTA, POD), UNFENCED, POD) == POD


@pytest.mark.parametrize(
    ("refusal", "remedy"), [(QUOTA, "raise ResourceQuota tight"), (POLICY, "admit pod etcd-1-learner")]
)
async def test_a_lasting_refusal_is_final_before_and_after_the_point_of_no_return(
    answering, monkeypatch, refusal, remedy
):
    monkeypatch.setattr(lifecycle, "QUOTA_SECONDS", 0)
    with pytest.raises(PodRefused, match=remedy) as raised:
        await lifecycle.create(answering(refusal, refusal), UNFENCED, POD, POD)
    assert raised.value.failure.said == refusal.message
    assert raised.value.type_name in {*FINAL} & {*ALWAYS_FINAL}


def ended(said):
    status = {"status": "Failure", "details": {"causes": [{"reason": "ExitCode", "message": "255"}]}}
    return command_result("sh", bytearray(said.encode()), bytearray(json.dumps(status).encode()))


@pytest.mark.parametrize(
    "said",
    [
        "executable file `sh` not found in $PATH: No such file or directory",
        'exec failed: unable to start container process: exec: "sh": executable file not found in $PATH',
        r'level=error msg="exec failed: unable to start container process: exec: \"sh\": executable file not found"',
    ],
)
def test_cri_o_reports_a_missing_program_with_an_exit_code(said):
    with pytest.raises(OutcomeUnknown, match=NO_SHELL):
        ended(said)


def test_a_program_that_lacks_another_has_run():
    assert ended("executable file `etcdutl` not found in $PATH").exit_code == 255
