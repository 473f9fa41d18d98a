"""A few seeds of the power-cut explorer, and its judge."""

from types import SimpleNamespace

import pytest

from replace_etcd.models.recovery import Loss
from tests.robustness.power_cut.judge import problems_of
from tests.robustness.power_cut.recording import History
from tests.robustness.power_cut.run import play

pytestmark = [pytest.mark.tier("ci"), pytest.mark.timeout(600)]


@pytest.mark.needs("etcd-3.5", "etcd-3.6", "etcd-3.7")
@pytest.mark.parametrize(
    "seeds", [(1, 3, 7), (13, 16), (20, 21)], ids=["three on 3.5", "one on 3.6", "five on 3.7"]
)
async def test_recovery_keeps_what_the_spared_files_have(seeds, tmp_path):
    played = await play(seeds, tmp_path)
    assert not [str(each) for each in played if each.problems]
    assert len(played) == len(seeds)


@pytest.mark.parametrize(
    ("keys", "spared", "loss", "problem"),
    [
        ({"k": "<main 3>"}, 3, Loss(), ""),
        ({"k": "<main 1>"}, 1, Loss(writes=2), ""),
        ({"k": "<main 1>"}, 1, Loss(writes=1), "2 writes are missing"),
        ({"k": "<main 1>"}, 1, Loss(emptied=["etcd-1"]), "2 writes are missing"),
        ({"k": "<main 1>"}, 1, Loss(unread=["etcd-0"]), ""),
        ({"k": "<main 2>"}, 3, Loss(writes=1), "the spared files have 3"),
        ({"k": "<main 3>", "other": "key"}, 3, Loss(), "a value is wrong"),
        (None, 1, None, "nothing was restored"),
    ],
)
def test_judge(keys, spared, loss, problem, tmp_path):
    history = History("main", [(f"<main {n}>", {"k": f"<main {n}>"}) for n in (1, 2, 3)], acknowledged=3)
    (tmp_path / "0.wal").write_text("<main 1> <main 2> <main 3>")
    volume = SimpleNamespace(pod="etcd-0", data=tmp_path, spares_database=False, spares_log=False)
    found = "; ".join(problems_of([volume], history, spared, keys, loss))
    assert (problem in found, bool(found)) == (True, bool(problem))
