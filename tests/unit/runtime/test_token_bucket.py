"""The client-side rate limit: a burst, then a steady rate; a request that would wait too long takes no token."""

import pytest

from replace_etcd.kubernetes.client import api_server
from replace_etcd.kubernetes.client.admin_cluster import Configuration, KubernetesCluster
from replace_etcd.models.errors import ClusterError, NotStarted
from replace_etcd.runtime.token_bucket import TokenBucket


class FakeClock:
    """A clock that the test advances by hand."""

    def __init__(self) -> None:
        self.now = 0.0

    def __call__(self) -> float:
        return self.now


def test_a_burst_is_not_delayed_and_later_requests_are_spaced_out() -> None:
    bucket = TokenBucket(qps=10, burst=3, clock=FakeClock())
    assert [bucket.reserve(9) for _ in range(5)] == pytest.approx([0, 0, 0, 0.1, 0.2])


def test_a_pause_refills_the_bucket_up_to_the_burst() -> None:
    clock = FakeClock()
    bucket = TokenBucket(qps=10, burst=3, clock=clock)
    for _ in range(3):
        bucket.reserve(9)
    clock.now = 60.0
    assert [bucket.reserve(9) for _ in range(4)] == pytest.approx([0, 0, 0, 0.1])


def test_no_token_is_taken_if_the_wait_would_be_too_long() -> None:
    bucket = TokenBucket(qps=1, burst=1, clock=FakeClock())
    assert bucket.reserve(0.5) == 0
    assert bucket.reserve(0.5) is None
    assert bucket.reserve(1.5) == 1


def test_without_a_limit_nothing_waits() -> None:
    bucket = TokenBucket(qps=0, burst=1, clock=FakeClock())
    assert [bucket.reserve(0) for _ in range(99)] == [0] * 99


async def test_a_request_that_gets_no_token_in_time_is_not_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    """A request fails like a rejected request, and an exec with `NotStarted`: neither outcome is unknown."""
    monkeypatch.setattr(api_server, "REQUEST_SECONDS", 0.5)
    bucket = TokenBucket(qps=0.01, burst=1)
    bucket.reserve(0)
    configuration = Configuration()
    configuration.host = "http://127.0.0.1:9"  # whatever is sent would be unreachable
    cluster = KubernetesCluster(configuration, bucket)
    try:
        with pytest.raises(ClusterError, match="rate limit"):
            await cluster.version()
        with pytest.raises(NotStarted, match="rate limit"):
            await cluster.execute("n", "p", "c", ["true"], seconds=0.5)
    finally:
        await cluster.close()
