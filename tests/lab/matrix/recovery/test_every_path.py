"""Every step and every compensation of a recovery runs once, on real etcd and the real control plane.

The judge checks each run. Where etcd has no quorum afterwards, it checks that the same files are in use, and the next
restore shows that those files have every acknowledged write.
"""

import pytest

from tests.lab.matrix.cells import Scenario, Way
from tests.lab.matrix.recovery.cells import STEPS, Path
from tests.lab.matrix.recovery.password import password_recoveries_in_lab
from tests.lab.matrix.recovery.recoveries import recoveries_in_lab

pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.needs("namespaces", "kubernetes"),
    pytest.mark.timeout(1500),
]
IN_TURN = (
    (Path.BACK, "rolled_back", 0),
    (Way.INTERRUPTED, "declined", 0),
    (Path.RESTORE, "recovered", 3),
    (Path.UNDO, "recovered", 0),
    (Path.HELD, "recovered", 3),
    (Path.LOST_NODE, "recovered", 3),
    (Path.DELETE, "recovered", 3),
    (Path.ADD_BACK, "rolled_back", 2),
    (Path.ADD, "recovered", 3),
)
"""Each path, the outcome of its last run, and the number of members that then serve."""
WITH_SOUND_DATA = (
    (Path.START_BACK, "rolled_back", 0),
    (Path.START, "recovered", 3),
    (Path.UPDATE, "recovered", 3),
    (Path.RENAME_BACK, "rolled_back", 0),
    (Path.RENAME, "recovered", 3),
)


@pytest.mark.parametrize("paths", [IN_TURN, WITH_SOUND_DATA], ids=["damaged data", "sound data"])
async def test_every_path_of_a_recovery_keeps_every_acknowledged_write(tmp_path, paths):
    async with recoveries_in_lab(tmp_path, "real", hurry=False) as recoveries:
        for path, outcome, serving in paths:
            verdict = await recoveries.run_without_faults(path)
            assert (path, verdict.outcome, recoveries.cluster.serving) == (path, outcome, serving)
            assert set(STEPS[path]) <= {call.activity for call in verdict.calls}, path


async def test_change_of_the_password_is_rolled_back(tmp_path):
    async with password_recoveries_in_lab(tmp_path, "real", hurry=False) as recoveries:
        verdict = await recoveries.run(Scenario(Path.PASSWORD_BACK, ()))
        assert (verdict.outcome, verdict.wrong) == ("rolled_back", [])
        assert set(STEPS[Path.PASSWORD_BACK]) <= {call.activity for call in verdict.calls}
