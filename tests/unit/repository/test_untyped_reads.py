"""The check of `make lint` finds each way to read an object without its view."""

import pytest

from tests.unit.repository.untyped_reads import lines_with_reads


@pytest.mark.parametrize(
    "source",
    [
        'pod["metadata"]["name"]',
        'pod.get("status") or {}',
        '"status" in pod',
        'value_at(pod, ["spec", "nodeName"])',
        'pod.spec["nodeName"]',
        'container.json.get("image")',
    ],
)
def test_read_is_found(source):
    assert [*lines_with_reads(source)] == [1]


@pytest.mark.parametrize("source", ['{"spec": pod.spec}', 'manifest["spec"] = {}', 'pod.labels["app"]'])
def test_write_and_typed_read_are_allowed(source):
    assert [*lines_with_reads(source)] == []
