"""The last resort: a second member dies while one is being replaced, and the quorum is lost.

`deploy/restore/restore.sh` brings the user cluster back from the snapshot, and the replacement is finished
(docs/symptoms/all-data-is-lost.md).
"""

from pathlib import Path

import pytest

from replace_etcd.etcd.etcdctl import etcdctl as command
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.models.result import Outcome
from replace_etcd.settings import Settings
from tests.support.product import NAMESPACE, WITHIN, ProductHarness, product_in_lab
from tests.support.recoveries.restore_script import IMAGE, SCRIPT, typed
from tests.support.replacements.meddling import (
    a_learner_serves,
    asked,
    etcd_35,
    into_the_window,
    let_it_start,
    nothing_left,
)
from tests.support.waiting import until

SETTINGS = Settings()
LAST = "kube-etcd-2"
pytestmark = [
    pytest.mark.tier("all"),
    pytest.mark.needs("namespaces", "kubectl", "etcd-3.5"),
    pytest.mark.timeout(900),
]


async def etcdctl(product: ProductHarness, pod: str, *words: str) -> str:
    """Ask one member."""
    access = documented_access(SETTINGS)
    order = command(list(words), access, endpoint=access.endpoint, seconds=10)
    answer = await product.cluster.execute(NAMESPACE, pod, "kube-etcd", order, seconds=30)
    assert answer.exit_code == 0, answer
    return answer.stdout


def links_in(home: Path) -> list[Path]:
    """The links by which the local worker has read a snapshot."""
    return list(home.glob(".local/state/replace-etcd/local/*/snapshots/recover-etcd.*"))


async def test_user_cluster_without_quorum_is_restored_from_the_snapshot(tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    kept.mkdir()
    async with product_in_lab(etcd_35("real"), tmp_path, REPLACE_ETCD_SNAPSHOT_DIR=str(kept)) as product:
        await etcdctl(product, LAST, "put", "from-before", "yes")
        await product.destroy()
        handle = await into_the_window(product, limits={"rejoin": "PT5S"})
        await asked(product, handle)
        (snapshot,) = kept.glob("*/*.db")
        code, said = await typed(product, tmp_path, SCRIPT, NAMESPACE, snapshot, IMAGE)
        assert (code, "still has a quorum" in " ".join(said.split())) == (1, True), said
        await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
        assert (await product.result(handle)).outcome is Outcome.LEFT_INCOMPLETE

        await etcdctl(product, LAST, "put", "from-after", "yes")
        await let_it_start(product)
        await until(lambda: a_learner_serves(product), within=WITHIN)
        # No pod but the last is Ready then, and the controller would wait for the others.
        await product.lab.destroy("kube-etcd-1", "corrupt-wal")
        await product.lab.destroy("kube-etcd-0", "corrupt-wal")
        code, said = await typed(product, tmp_path, SCRIPT, NAMESPACE, snapshot, IMAGE)
        assert code == 0, said
        assert (snapshot.is_file(), links_in(tmp_path)) == (True, [])
        members = (await product.lab.status()).members
        assert [(member.healthy, member.learner) for member in members] == [(True, False)] * 3, said

        result = await product.result(await product.start())
        assert result.outcome is Outcome.REPLACED, result.reason
        await nothing_left(product)
        there = await etcdctl(product, "kube-etcd-0", "get", "from-", "--prefix", "--keys-only")
    assert there.split() == ["from-before"]
