"""Queries a starting member with timeouts that notice at once when its port opens.

After a refused connection, `etcdctl` tries again after 1 s, 2.6 s and 5.2 s. So one call of 5 s misses a port that
opens after 3 s, and short calls do not. An open port is different: etcd accepts the connection at once, and answers
when it has caught up. There, one long call costs the member less CPU than many short calls.
"""

from typing import Protocol

from replace_etcd.kubernetes.cluster import CommandResult

SHORT_SECONDS = 0.5
SHORT_CALLS = 10
CLOSED_PORT = "connection refused"
"""The error after which another short call follows. After any other error, the long call follows."""


class Call(Protocol):
    """Runs an `etcdctl` command that only reads."""

    async def __call__(self, *, seconds: float | None) -> CommandResult:
        """Run the command with this timeout; None means the default timeout."""


async def ask_starting_member(call: Call, seconds: float | None) -> CommandResult:
    """Make short calls while the port is closed, and then one call of `seconds`. Return the last result."""
    for _ in range(SHORT_CALLS):
        answer = await call(seconds=SHORT_SECONDS)
        if answer.exit_code == 0:
            return answer
        if CLOSED_PORT not in answer.stderr:
            return await call(seconds=seconds)
    return answer
