"""The ranges of a complete comparison cover every key, within a member's memory and in linear time."""

import bisect
import math
import random

import pytest

from replace_etcd.etcd import ranges
from replace_etcd.etcd.ranges import MEMORY_PER_BYTE, Page, Walk

MIB = 2**20
LARGEST = 3 * MIB // 2


def pages_of(sizes, memory=math.inf):
    """Walk over keys with values of these sizes. Return the walk, and each page with its keys."""
    keys, pages = sorted(sizes), []
    position = Walk(memory=memory, database=sum(sizes.values()), largest_value=LARGEST)
    while not position.is_done:
        asked = position.range
        first = bisect.bisect_left(keys, asked.start)
        end = bisect.bisect_left(keys, asked.end) if asked.end else len(keys)
        found = keys[first : min(end, first + asked.limit)]
        page = Page("", len(found), found[-1] if found else b"", sum(map(sizes.get, found)), end - first, 1)
        pages.append((page, found))
        position.advance(page)
    return position, pages


@pytest.mark.parametrize("seed", range(20))
def test_every_key_is_read_whatever_its_bytes(seed, monkeypatch):
    monkeypatch.setattr(ranges, "MOST_COUNTED", 5)
    chance = random.Random(seed)  # noqa: S311 - test data
    keys = {bytes(chance.choices(b"\x00\x01a\xfe\xff", k=chance.randint(1, 5))) for _ in range(seed * 30)}
    position, pages = pages_of(dict.fromkeys(keys, LARGEST))
    assert {key for _, found in pages for key in found} == keys
    assert position.keys_read == len(keys)


@pytest.mark.parametrize("memory", [128 * MIB, 512 * MIB, 4096 * MIB])
def test_large_values_after_many_small_ones_fit_into_half_of_the_memory_limit(memory):
    sizes = {b"/a/%05d" % number: 100 if number < 5000 else LARGEST for number in range(6000)}
    _, pages = pages_of(sizes, memory)
    assert max(page.size for page, _ in pages) * MEMORY_PER_BYTE <= memory / 2
    assert pages[-2][0].size * MEMORY_PER_BYTE <= max(memory / 10, 2 * LARGEST * MEMORY_PER_BYTE)


def test_database_that_fits_into_the_memory_is_read_in_few_ranges():
    _, pages = pages_of({b"%06d" % number: 1000 for number in range(40_000)})
    assert len(pages) < 15


def test_keys_that_etcd_counts_grow_no_faster_than_the_data(monkeypatch):
    monkeypatch.setattr(ranges, "MOST_COUNTED", 500)
    monkeypatch.setattr(ranges, "MOST_KEYS", 20)

    def counted(keys):
        _, pages = pages_of({b"/registry/pods/%08x" % (n * 2654435761 % 2**32): 100 for n in range(keys)})
        assert len(pages) < keys / 10
        return sum(page.count for page, _ in pages)

    assert counted(64_000) < 6 * counted(16_000)
