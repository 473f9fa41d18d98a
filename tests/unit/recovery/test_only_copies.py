"""No recovery destroys data of which no other copy is known."""

from replace_etcd.recovery.repair.plan import checks_of
from replace_etcd.settings import Settings
from tests.unit.diagnosis.installed import Installed, full, repair_for


def test_history_is_discarded_only_after_a_snapshot(tmp_path):
    observed = full(Installed())
    for directory, refusals in ((None, ["snapshot"]), (tmp_path, [])):
        checks = checks_of(observed, repair_for(observed), [], Settings(snapshot_dir=directory))
        assert [check.name for check in checks if check.verdict == "refuse"] == refusals
