"""Why a rehearsal rolls the run back, and what it then advises."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods import lifecycle, wrapper
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.failure import Failure
from replace_etcd.replacement.utility import rehearsal
from tests.support.scripted.script import TARGET


async def test_the_change_that_an_init_container_has_tried_is_the_reason_of_the_rollback(monkeypatch):
    status = {"containerStatuses": [{"name": TARGET.container, "state": {"running": {"startedAt": "now"}}}]}
    pod = Pod({"metadata": {"name": "rehearsal", "namespace": "tenant"}, "status": status})
    files = {
        wrapper.SEEN: wrapper.SEPARATOR.join(["/", "0", "", "end"]),
        wrapper.CHANGES: "container join runs `etcdctl member remove`\n" * 2,
    }

    async def execute(_namespace, _pod, _container, command, *, seconds):
        return CommandResult(exit_code=0, stdout=files[command[-1]], stderr="")

    tools = SimpleNamespace(cluster=SimpleNamespace(get=AsyncMock(return_value=pod), execute=execute))
    monkeypatch.setattr(lifecycle, "create", AsyncMock(return_value=pod))
    monkeypatch.setattr(lifecycle, "delete", AsyncMock())
    monkeypatch.setattr(rehearsal, "report_progress", print)
    with pytest.raises(PreconditionFailed) as raised:
        await rehearsal.Rehearsal(tools, None, None, TARGET, pod).run(pod)
    assert str(raised.value).count("container join runs `etcdctl member remove`") == 1


@pytest.mark.parametrize(("trial_claim", "is_deleted"), [("", True), ("of-a-member-that-may-serve", False)])
def test_a_failed_pod_has_to_run_an_edited_script_before_the_next_plan(trial_claim, is_deleted):
    target = TARGET.model_copy(update={"trial_claim": trial_claim})
    made = rehearsal.Rehearsal(None, None, SimpleNamespace(target=target), target, Pod({}))
    (remedy,) = made._not_started(Failure(cause="the script exits")).failure.remedies
    assert (f"delete pod {target.replica}" in str(remedy).lower()) == is_deleted


def test_a_script_is_told_not_to_wait_for_another_stopped_pod():
    target = SimpleNamespace(**dict(TARGET), replicas=[TARGET.replica, "kube-etcd-3"])
    made = rehearsal.Rehearsal(None, None, SimpleNamespace(target=target), TARGET, Pod({}))
    (remedy,) = made._not_started(Failure(cause="the script waits")).failure.remedies
    assert "must not wait for kube-etcd-3," in str(remedy)
    assert "pod kube-etcd-3" not in str(remedy)
