"""A member in a crash loop seems to run for a moment after each restart, while its exec fails."""

from copy import deepcopy
from dataclasses import replace

import pytest

from replace_etcd.cluster import CommandResult
from replace_etcd.diagnosis.next_action import assess
from replace_etcd.errors import ConnectionLost
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.observation.observe import WaitLimits, observe, read_objects
from tests.support.etcd.etcd_checks import deploy
from tests.support.etcd.scripted_etcd import NAMES, ScriptedEtcd
from tests.unit.diagnosis.examples import BACK_OFF

CRASHING, STRANDED, _ = NAMES
ONE_MORE_QUERY = WaitLimits(answer=1.0, election=1e-9, pause=0.0)
REFUSED = ConnectionLost("the connection broke before the command ended (exec was refused with 500)")
KILLED = CommandResult("", "", 137)


class WithoutQuorum(ScriptedEtcd):
    """One member has restarted, one is on a node that is not Ready, and the third has no leader."""

    def __init__(self, outcome, *, crashes):
        super().__init__()
        self.stateful_set = deploy(self)
        self.objects = {key: deepcopy(each) for key, each in self.objects.items()}  # the pods share parts
        self.members[2].leader = 0
        self.objects["pods", STRANDED]["spec"]["nodeName"] = "lost"
        self.objects["nodes", "lost"] = {"metadata": {"name": "lost"}, "spec": {}, "status": {}}
        (self._container,) = self.objects["pods", CRASHING]["status"]["containerStatuses"]
        self._container["restartCount"] = 3
        self._outcome = outcome
        self._crashes = crashes

    async def execute(self, namespace, pod, container, command, *, seconds):
        if pod == CRASHING and isinstance(self._outcome, CommandResult):
            return self._outcome
        if pod in (CRASHING, STRANDED):
            raise REFUSED
        return await super().execute(namespace, pod, container, command, seconds=seconds)

    async def get(self, kind, name, namespace=None):
        if kind.plural == "statefulsets" and self._crashes:  # read at the end of a query without a leader
            pod = self.objects["pods", CRASHING]
            statuses = [self._container | {"state": BACK_OFF}]
            self.objects["pods", CRASHING] = pod | {"status": pod["status"] | {"containerStatuses": statuses}}
        return await super().get(kind, name, namespace)

    async def cure(self, limits):
        tools = self.tools()
        return assess(await observe(tools, await read_objects(tools, self.stateful_set), limits)).cure


@pytest.mark.parametrize("outcome", [REFUSED, KILLED])
async def test_quorum_is_lost_once_the_kubelet_reports_the_crash(outcome):
    assert (
        await WithoutQuorum(outcome, crashes=True).cure(replace(ONE_MORE_QUERY, election=0)) is Cure.UNKNOWN
    )
    assert await WithoutQuorum(outcome, crashes=True).cure(ONE_MORE_QUERY) is Cure.RESTORE


@pytest.mark.parametrize("outcome", [REFUSED, KILLED])
async def test_member_that_keeps_running_may_have_a_quorum_with_the_member_on_the_lost_node(outcome):
    assert await WithoutQuorum(outcome, crashes=False).cure(ONE_MORE_QUERY) is Cure.UNKNOWN
