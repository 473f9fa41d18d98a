"""The DNS cache of real nodes."""

import pytest

from lab.real_nodes.dns_cache import DnsCache


class Cluster:
    def __init__(self):
        self.now = 0
        self.records = {}
        self.cache = DnsCache(lambda name, _: self.records.get(name), lambda: self.now)

    def resolve(self, *, at, truth):
        self.now = at
        self.records["etcd-1"] = truth
        return self.cache.resolve("etcd-1", "10.244.1.2")


@pytest.fixture
def cluster():
    return Cluster()


def test_an_old_address_is_repeated_for_30_seconds(cluster):
    assert cluster.resolve(at=0, truth=["old"]) == ["old"]
    assert cluster.resolve(at=29, truth=["new"]) == ["old"]
    assert cluster.resolve(at=30, truth=["new"]) == ["new"]


def test_a_name_that_was_missing_stays_missing_for_30_seconds(cluster):
    cluster.resolve(at=0, truth=["old"])
    assert cluster.resolve(at=40, truth=None) is None
    assert cluster.resolve(at=69, truth=["new"]) is None
    assert cluster.resolve(at=70, truth=["new"]) == ["new"]


def test_a_name_that_has_never_existed_is_found_at_once(cluster):
    assert cluster.resolve(at=0, truth=None) is None
    assert cluster.resolve(at=1, truth=["first"]) == ["first"]


def test_each_of_several_addresses_is_sometimes_the_first(cluster):
    assert {cluster.resolve(at=0, truth=["dead", "live"])[0] for _ in range(100)} == {"dead", "live"}


def test_the_next_user_cluster_gets_no_old_address(cluster):
    cluster.resolve(at=0, truth=["old"])
    cluster.cache.clear()
    assert cluster.resolve(at=1, truth=["new"]) == ["new"]
