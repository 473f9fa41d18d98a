"""Sends a read again if it has failed for a transient reason, so that one failure does not repeat a whole step.

A request that changes something never comes here: its outcome would be unknown. A read that has timed out is not
repeated either, because its caller has waited as long as it can.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus

import aiohttp

from replace_etcd.kubernetes.client.connection import ExecRefused
from replace_etcd.kubernetes.client.connection_errors import NoConnection
from replace_etcd.kubernetes.client.responses import is_busy
from replace_etcd.models.errors import ClusterError, ConnectionLost, Invalid, ReplacementError, Unreachable
from replace_etcd.models.failure import Failure
from replace_etcd.runtime.time_limit import LAST_ERROR, retrying

PAUSES = (0.05, 0.1, 0.2, 0.4, 0.8)
"""Seconds before each further try."""
ABOUT_THE_POD = re.compile(
    r"container not found|container is not running|is not created or running|is not valid for pod|completed pod"
    r"|does not have a host assigned|error dialing backend: dial tcp|/containerLogs/.*dial tcp"
)
"""These errors describe the pod or its node, so a retry would get the same error."""


async def repeated[T](read: Callable[[], Awaitable[T]], *, only_if: Callable[[], bool] = lambda: True) -> T:
    """Return the result of the read; raise its last error if every try has failed."""
    pauses = iter(PAUSES)
    with keeping_last_error() as has_failed:
        while True:
            try:
                return await read()
            except ReplacementError as error:
                if (pause := next(pauses, None)) is None or not (is_transient(error) and only_if()):
                    raise
                has_failed(error)
            await asyncio.sleep(pause)


@contextmanager
def keeping_last_error() -> Iterator[Callable[[ReplacementError], None]]:
    """Collect the errors of a request's tries. If the last try times out, add the previous error to its message."""
    errors = list[ReplacementError]()
    with retrying() as note:

        def has_failed(error: ReplacementError) -> None:
            errors.append(error)
            note(error)

        try:
            yield has_failed
        except (Unreachable, ConnectionLost) as error:
            if errors and any(isinstance(cause, TimeoutError) for cause in _causes_of(error)):
                failure = Failure.of(error.failure, f"{LAST_ERROR}: {errors[-1]}")
                raise type(error)(failure) from error.__cause__
            raise


def is_transient(error: ReplacementError) -> bool:
    """Whether the error is transient: a server or a proxy was too busy, or the connection broke."""
    if ABOUT_THE_POD.search(str(error)) or isinstance(error, Invalid):
        return False
    if isinstance(error, ClusterError):
        return is_busy(error.status)
    causes = _causes_of(error)
    for cause in causes:
        if isinstance(cause, ExecRefused):  # GKE's Connect gateway answers 400 if it has no free stream
            return is_busy(cause.status) or cause.status == HTTPStatus.BAD_REQUEST
    if any(isinstance(cause, NoConnection) for cause in causes):
        return any(isinstance(cause, ConnectionResetError) for cause in causes)
    if any(isinstance(cause, TimeoutError) for cause in causes):
        return False
    return isinstance(error, ConnectionLost) or isinstance(error.__cause__, aiohttp.ClientError | OSError)


def _causes_of(error: BaseException) -> list[BaseException]:
    return [error.__cause__, *_causes_of(error.__cause__)] if error.__cause__ else []
