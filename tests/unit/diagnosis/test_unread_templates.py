"""A diagnosis that lacks the earlier pod templates says so, if they could have changed its advice."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.whole_etcd import with_service_and_templates
from tests.unit.diagnosis.observations import observation


@pytest.mark.parametrize(
    ("may_list", "of_survivors", "is_named"),
    [(False, "old", True), (False, "new", False), (True, "old", False)],
)
async def test_missing_permission_is_named(may_list, of_survivors, is_named):
    observed = observation(["healthy", "healthy", "image"])
    observed.stateful_set["metadata"]["generation"] = 2
    observed.stateful_set["status"] = {"updateRevision": "new", "observedGeneration": 2}
    for member, revision in zip(observed.members, (of_survivors, of_survivors, "new"), strict=True):
        member.pod["metadata"]["labels"] = {"controller-revision-hash": revision}
    cluster = SimpleNamespace(permitted=AsyncMock(return_value=may_list), find=AsyncMock(return_value=[]))
    diagnosis = assess(await with_service_and_templates(cluster, observed))
    for text in (diagnosis.summary, diagnosis.lines[-1]):
        assert ("may not list controllerrevisions" in text) is is_named
