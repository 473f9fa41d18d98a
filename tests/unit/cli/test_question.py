"""A run does not ask etcd again while it waits, so its question says when etcd was seen."""

from datetime import UTC, datetime, timedelta

import pytest
from rich.console import Console

from replace_etcd.cli.render.progress import print_question
from replace_etcd.models import kinds
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Progress
from replace_etcd.models.situation import Situation


@pytest.mark.parametrize(("waiting_for", "hours"), [("resolve", 0), ("node", 0), ("approval", 0)])
def test_health_has_its_time(waiting_for, hours):
    seen_at = datetime.now(UTC) - timedelta(hours=hours)
    progress = Progress(
        phase=Phase.HELD,
        waiting_for=waiting_for,
        diagnosis=EtcdDiagnosis(cure=Cure.REPLACE, summary="kube-etcd-1 crashes."),
        situation=Situation(state="2 of 3 voters are healthy", seen_at=seen_at),
    )
    console = Console(width=200)
    with console.capture() as printed:
        print_question(console, "replace-etcd.a", kinds.REPLACEMENT, progress)
    assert f"2 of 3 voters are healthy (as of {seen_at:%Y-%m-%d %H:%M} UTC)" in printed.get()
