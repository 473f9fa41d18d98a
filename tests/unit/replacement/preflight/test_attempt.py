"""The preflight is retried, instead of refusing, after temporary errors that say nothing about the cluster."""

import pytest

from replace_etcd.kubernetes.client.responses import command_result
from replace_etcd.models.errors import (
    ClusterError,
    Conflict,
    ConnectionLost,
    Forbidden,
    NotYet,
    OutcomeUnknown,
    ReplacementError,
    Unreachable,
)
from replace_etcd.models.plan import Verdict
from replace_etcd.replacement.preflight.attempt import PreflightAttempt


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
    assert (
        PreflightAttempt(None, None).refusal_for("a check", error).evidence
        == f"could not be checked: {error}"
    )
    retried = PreflightAttempt(None, None, may_be_retried=True)
    if passes:
        with pytest.raises(type(error)):
            retried.refusal_for("a check", error)
    else:
        assert retried.refusal_for("a check", error).verdict is Verdict.REFUSE


def test_exec_that_closes_without_an_exit_status_is_a_lost_connection() -> None:
    with pytest.raises(ConnectionLost, match="before the command's exit status"):
        command_result("etcdctl", bytearray(), bytearray())
