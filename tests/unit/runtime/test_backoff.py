"""The pause between two polls of etcd."""

from __future__ import annotations

import pytest

from replace_etcd.runtime.backoff import pause_after


@pytest.mark.parametrize(
    ("waited", "pause"), [(0.0, 0.2), (2.0, 0.2), (5.0, 0.5), (10.0, 1.0), (50.0, 5.0), (3600.0, 5.0)]
)
def test_the_pause_grows_with_the_time_waited_up_to_five_seconds(waited: float, pause: float) -> None:
    assert pause_after(waited) == pause
