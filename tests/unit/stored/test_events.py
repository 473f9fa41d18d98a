"""An audit event gets its present shape when it is read, and its row stays as it was stored."""

import json
from contextlib import closing

import pytest

from replace_etcd.audit.store import AuditStore
from replace_etcd.audit.summary import summary_of
from tests.support.releases.kept import stored_by


@pytest.fixture
def store_of(tmp_path):
    def opened(release, folder=""):
        (tmp_path / "audit.db").write_bytes(stored_by(release, folder)["audit.db"])
        return closing(AuditStore.open(f"sqlite:///{tmp_path / 'audit.db'}"))

    return opened


def test_data_that_a_wipe_has_reported_as_a_leftover_is_kept_data(store_of):
    with store_of("0.5.0") as store:
        (run,) = [
            view.run_id
            for view in store.list().items
            if (view.user_cluster, view.outcome) == ("uc-ended", "replaced")
        ]
        details, bodies = store.show(run), [json.loads(row.body) for row in store.rows(run)]
    (wipe,) = [step for step in details.steps if step.name == "clean_data_directory"]
    (kept,) = wipe.evidence["kept"]
    assert (kept["pod"], kept["path"]) == ("kube-etcd-1", ".replace-etcd-old-3afa8b82119a3c6-history")
    assert any("set aside on the volume" in line for line in summary_of(details).changed)
    assert not any("kept" in body.get("evidence", {}) for body in bodies)


def test_plan_without_a_procedure_is_listed_with_its_procedure(store_of):
    with store_of("0.6.0", "recoveries/space") as store:
        assert store.list().items[0].procedure == "free-space"
