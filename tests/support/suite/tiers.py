"""The three tiers of tests. A test's tier is its mark `tier`, else that of its class or its file.

- `test`, without a mark: `make test`.
- `ci`: `.ci/run` adds these. Every step that changes something is executed here, on real etcd and a real control plane.
- `all`: everything else, which `make test-all SHARD=n` runs.
"""

import os

import pytest

TIERS = ("test", "ci", "all")
SELECTED = os.environ.get("REPLACE_ETCD_TEST_TIERS", "test").split(",")
SHARD = os.environ.get("REPLACE_ETCD_TEST_SHARD", "")


def tier_of(item):
    """Of the marks of a function and its parameters, the latest tier counts."""
    marks = [*item.iter_markers_with_node("tier")]
    closest = [mark.args[0] for node, mark in marks if node is marks[0][0]]
    return max(closest, key=TIERS.index, default="test")


def some_of(rows, *always):
    """Return test parameters of which `make test` runs only the named ones, and CI runs all."""
    in_ci = pytest.mark.tier("ci")
    return [
        row if row in always else pytest.param(*(row if isinstance(row, tuple) else [row]), marks=in_ci)
        for row in rows
    ]
