"""How error responses are classified: busy server, PodDisruptionBudget, rejected credentials, or no permission."""

import json

import pytest

from replace_etcd.kubernetes.client.responses import (
    cluster_error,
    is_undecided,
    refused_by_budget,
    retry_after,
)
from replace_etcd.models.errors import FINAL, ClusterError, Forbidden, Unauthenticated

BUSY = b"Too many requests, please try again later.\n"
REFUSED_BY_PDB = json.dumps(
    {
        "code": 429,
        "reason": "TooManyRequests",
        "message": "Cannot evict pod as it would violate the pod's disruption budget.",
        "details": {"causes": [{"reason": "DisruptionBudget", "message": "needs 2 healthy pods and has 2"}]},
    }
).encode()
# From Kubernetes 1.34.4, when the pod's container restarted within the same hundredth of a second.
UNDECIDED = b"""{"status": "Failure", "message": "Cannot evict pod as it would violate the pod's disruption budget.",
"reason": "TooManyRequests", "details": {"causes": [{"reason": "DisruptionBudget",
"message": "The disruption budget kube-etcd-pdb is still being processed by the server."}], "retryAfterSeconds": 10}}"""


@pytest.mark.parametrize(
    ("status", "headers", "text", "seconds"),
    [
        (429, {"Retry-After": "1"}, BUSY, 1.0),
        (429, {"Retry-After": "0"}, BUSY, 1.0),
        (429, {"Retry-After": "\u00b2"}, BUSY, None),
        (429, {}, BUSY, None),
        (429, {"Retry-After": "Wed, 21 Oct 2026 07:28:00 GMT"}, BUSY, None),
        (429, {"Retry-After": "10"}, REFUSED_BY_PDB, None),
        (503, {"Retry-After": "1"}, BUSY, None),
        (200, {"Retry-After": "1"}, b"{}", None),
    ],
)
def test_only_a_busy_server_is_retried_after_a_pause(
    status: int, headers: dict[str, str], text: bytes, seconds: float | None
) -> None:
    assert retry_after(status, headers, text) == seconds


def test_a_429_is_attributed_to_a_pdb_only_if_its_cause_names_one() -> None:
    assert refused_by_budget(cluster_error(429, REFUSED_BY_PDB))
    assert not refused_by_budget(cluster_error(429, BUSY))
    two = json.dumps({"message": "This pod has more than one PodDisruptionBudget, which is not supported."})
    assert refused_by_budget(cluster_error(500, two.encode()))


def test_an_undecided_eviction_is_distinguished_from_a_refused_one() -> None:
    assert refused_by_budget(cluster_error(429, UNDECIDED))
    assert is_undecided(cluster_error(429, UNDECIDED))
    assert not is_undecided(cluster_error(429, REFUSED_BY_PDB))


def test_a_body_that_is_not_a_status_object_is_quoted_unchanged() -> None:
    assert str(cluster_error(429, BUSY)) == "429 : Too many requests, please try again later."
    assert str(cluster_error(502, b"[]")) == "502 : []"


def test_401_is_retried_and_403_is_not() -> None:
    unknown = cluster_error(401, b'{"message": "Unauthorized"}', "its token has expired")
    assert type(unknown) is Unauthenticated
    assert type(cluster_error(403, b"{}")) is Forbidden
    assert Unauthenticated.__name__ not in FINAL, "renewed credentials can fix it"
    assert Forbidden.__name__ in FINAL
    assert isinstance(unknown, ClusterError)
    assert str(unknown) == "401 Unauthorized: its token has expired"
