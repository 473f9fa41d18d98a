"""The preflight is retried, instead of refusing, after temporary errors that say nothing about the cluster."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from replace_etcd.errors import (
    ClusterError,
    Conflict,
    ConnectionLost,
    Forbidden,
    NotYet,
    OutcomeUnknown,
    ReplacementError,
    Unreachable,
)
from replace_etcd.kubernetes.client.responses import command_result
from replace_etcd.preflight.state import is_transient


@pytest.mark.parametrize(
    ("error", "passes"),
    [
        (ConnectionLost("cut"), True),
        (Unreachable("away"), True),
        (ClusterError(503, "", "starting"), True),
        (ClusterError(429, "", "busy"), True),
        (Conflict(409, "", "the UID in the precondition does not match"), True),
        (Forbidden(403, "", "no"), False),
        (NotYet("no"), False),
        (OutcomeUnknown("etcdctl may not have run: there is none"), False),
    ],
    ids=str,
)
def test_temporary_error_is_retried_while_attempts_remain(error: ReplacementError, passes: bool) -> None:
    for patient in (True, False):
        state = cast("Any", SimpleNamespace(patient=patient))
        assert is_transient(state, error) is (passes and patient)


def test_exec_that_closes_without_an_exit_status_is_a_lost_connection() -> None:
    with pytest.raises(ConnectionLost, match="before the command's exit status"):
        command_result("etcdctl", bytearray(), bytearray())
