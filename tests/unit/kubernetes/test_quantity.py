"""Quantities have the values of Kubernetes; tests/lab/activities/test_as_controllers.py asks the API server."""

from decimal import Decimal

import pytest

from replace_etcd.kubernetes.objects import Container, PodTemplate
from replace_etcd.kubernetes.pods.utility_image import resource_choices
from replace_etcd.kubernetes.quantity import quantity


@pytest.mark.parametrize(
    ("written", "value"),
    [
        *(("1288490188800m", "1288490188.8"), ("1.2Gi", "1288490188.8"), ("1500u", "0.0015"), ("7n", "7e-9")),
        *(
            ("2k", "2000"),
            ("1E", "1e18"),
            ("1E3", "1000"),
            ("12e-2", "0.12"),
            ("+.5Ki", "512"),
            ("-1.", "-1"),
        ),
        *(("0.1n", "1e-9"), ("9Ei", str(2**63 - 1)), (3, "3"), (f"{10**30 + 1}m", f"{10**27}.001")),
    ],
)
def test_value(written: object, value: str) -> None:
    assert quantity(written) == Decimal(value)


@pytest.mark.parametrize("written", ["", "1K", "1ki", "1GB", "1e3Mi", "1.2.3", "1 Gi", "1e"])
def test_other_text_is_refused(written: str) -> None:
    with pytest.raises(ValueError, match="is not a Kubernetes quantity"):
        quantity(written)


@pytest.mark.parametrize(
    ("resource", "minimum"), [("memory", "1288490188800m"), ("memory", "300e6"), ("cpu", "250500u")]
)
def test_minimum_of_a_limit_range_is_read_in_every_form(resource: str, minimum: str) -> None:
    refusal = f"minimum {resource} usage per Container is {minimum}, but request is 0"
    assert resource_choices(PodTemplate(), Container(), refusal)[1]["limits"][resource] == minimum
