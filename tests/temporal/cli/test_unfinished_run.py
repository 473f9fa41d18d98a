"""For a healthy etcd whose run still holds, `diagnose` prints a command that shows why the run holds."""

import shlex

import pytest

from replace_etcd.diagnosis.survey.unfinished import remedy_to_finish
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.models.phase import Phase
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.temporal import replacements
from tests.support.clients.terminal import working
from tests.support.doubles.records import record
from tests.support.remedies.commands import carries_out
from tests.support.scripted.holds import asked

pytestmark = pytest.mark.tier("ci")


@carries_out("diagnosis.survey.unfinished.remedy_to_finish")
async def test_printed_command_shows_the_hold(client, terminal, script, user_cluster):
    script.fail("verify_replacement")
    async with working(client, script):
        run = await replacements.start(client, ReplacementRequest(user_cluster=user_cluster), script.queue)
        await asked(run)
        stateful_set = StatefulSet(
            {"metadata": {"namespace": user_cluster, "name": "kube-etcd"}, "spec": {"replicas": 3}}
        )
        (command,) = remedy_to_finish(stateful_set, [record(phase=Phase.HELD, workflow_id=run.id)]).commands
        shown = await terminal(*shlex.split(command)[1:])
        await run.terminate()
    assert "verify_replacement went wrong" in shown.out
    assert f"resolve retry {user_cluster}" in shown.out
