"""Whose changes the record describes when a run repeats its preflight."""

import pytest

from replace_etcd.kubernetes.cluster import CONFIG_MAP
from replace_etcd.models.phase import Phase
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.replacement.preflight.attempt import PreflightAttempt
from replace_etcd.replacement.preflight.resume import examine_record
from replace_etcd.stored import record_from
from tests.support.activity_harness import SETTINGS, ActivityHarness

pytestmark = pytest.mark.tier("ci")


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"run_id": "the-reset", "furthest": Phase.DRAINING},
        {"previous_run_ids": ["the-one-before"]},
        {"furthest": Phase.DRAINING},  # its own edit stands: a removal that it had sent proved lost
    ],
)
async def test_repeated_preflight_takes_over_the_changes_of_another_run(
    harness: ActivityHarness, changes: dict[str, object]
) -> None:
    """Another run's edits are not the original state, even if a later run has written the record since."""
    await harness.claim()
    config_map = await harness.cluster.get(CONFIG_MAP, SETTINGS.record, harness.target.user_cluster)
    assert config_map is not None
    record = record_from(config_map["data"]).model_copy(update=changes)
    await harness.cluster.replace(CONFIG_MAP, config_map | {"data": record.to_data()})
    attempt = PreflightAttempt(
        harness.tools,
        ReplacementRequest(user_cluster=harness.target.user_cluster),
        workflow_id=record.workflow_id,
        run_id=record.run_id,
    )
    unfinished, _ = await examine_record(attempt)
    assert (unfinished.record is not None) is bool(changes)
