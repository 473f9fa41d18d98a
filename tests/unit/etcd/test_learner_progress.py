"""How much of the leader's database a learner has received."""

import pytest

from replace_etcd.etcd.learner import Learner
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.errors import OutcomeUnknown
from tests.support.etcd.scripted_etcd import ScriptedEtcd
from tests.support.scripted.script import TARGET

OWN = Pod(
    {
        "metadata": {"name": TARGET.replica},
        "spec": {"containers": [{"name": TARGET.container, "command": ["etcd", "--data-dir=/disk/data"]}]},
    }
)


@pytest.mark.parametrize(
    ("answer", "received"),
    [
        (CommandResult("2048\t/disk/data/member/snap\n", "", 0), 2**21),
        (CommandResult("", "du: cannot access '/disk/data/member/snap'", 1), None),
        (OutcomeUnknown('exec: "du": executable file not found in $PATH'), None),
    ],
)
async def test_size_is_read_in_the_learner_pod_if_the_image_can(answer, received):
    class Cluster(ScriptedEtcd):
        async def execute(self, namespace, pod, container, command, *, seconds):
            assert (pod, command) == (f"{TARGET.replica}-learner", ["du", "-sk", "/disk/data/member/snap"])
            if isinstance(answer, Exception):
                raise answer
            return answer

    assert await Learner(Cluster().tools(), None, TARGET, TARGET.replica).received_bytes(OWN) == received
