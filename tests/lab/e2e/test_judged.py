"""The final check of replacements under faults finds the problems in a lab that nobody has repaired."""

import pytest

from lab.client import LabClient
from lab.options import LabOptions
from lab.runner import running_lab
from tests.support.replacements.judged import judged
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]


@pytest.mark.tier("all")
async def test_judge_detects_an_unreplaced_member_and_a_killed_survivor() -> None:
    async with running_lab(LabOptions(kubernetes="simulated")) as lab:
        with pytest.raises(AssertionError) as found:
            await _harmed(lab)
    assert "survivor kube-etcd-0 was restarted 1 times" in str(found.value)
    assert "is still listed" in str(found.value)


async def _harmed(lab: LabClient) -> None:
    async with judged(lab):
        await lab.start_traffic()
        await lab.destroy("kube-etcd-1", "corrupt-wal")
        await lab.signal_member("kube-etcd-0", "kill")
        await until(lambda: _is_back(lab, "kube-etcd-0"))


async def _is_back(lab: LabClient, replica: str) -> bool:
    evidence = await lab.evidence()
    return replica in evidence.read and any(s.pod == replica and s.restarts for s in evidence.sightings)
