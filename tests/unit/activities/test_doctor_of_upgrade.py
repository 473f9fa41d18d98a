"""`doctor` names the runs that the worker does not continue."""

from replace_etcd.models.failure import Failure
from replace_etcd.models.remedy import Remedy
from tests.support.etcd import scripted_etcd
from tests.unit.diagnosis.survey.admin_cluster import AdminCluster


async def test_doctor_warns_of_each_open_run_of_another_format(monkeypatch):
    async def why_not_continued(*_):
        return [Failure(cause=f"{name} is older", remedies=[Remedy.of(f"reset {name}")]) for name in "ab"]

    monkeypatch.setattr(scripted_etcd._NoRuns, "why_not_continued", why_not_continued)
    checks = [check for check in await AdminCluster().doctor(None) if check.name == "upgrade"]
    assert [(check.verdict, check.evidence, check.remedy) for check in checks] == [
        ("warn", "a is older", "reset a"),
        ("warn", "b is older", "reset b"),
    ]
