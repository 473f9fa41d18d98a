"""Sends a read again if it has failed for a reason that may pass, so that one failure does not repeat a whole step.

A request that changes something never comes here: its outcome would be unknown. A read that has timed out is not
repeated either, because its caller has waited as long as it can.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import TypeVar

import aiohttp

from replace_etcd.errors import ClusterError, ConnectionLost, Invalid, ReplacementError
from replace_etcd.kubernetes.client.connection import ExecRefused
from replace_etcd.kubernetes.client.connection_errors import NoConnection
from replace_etcd.kubernetes.client.responses import is_busy

T = TypeVar("T")
PAUSES = (0.05, 0.1, 0.2, 0.4, 0.8)
"""Seconds before each further try."""
ABOUT_THE_POD = re.compile(
    r"container not found|container is not running|is not created or running|is not valid for pod|completed pod"
    r"|does not have a host assigned|error dialing backend: dial tcp|/containerLogs/.*dial tcp"
)
"""These errors are answers: they describe the pod or its node."""


async def repeated(read: Callable[[], Awaitable[T]], *, only_if: Callable[[], bool] = lambda: True) -> T:
    """Return the result of the read; raise its last error if every try has failed."""
    for pause in PAUSES:
        try:
            return await read()
        except ReplacementError as error:
            if not (may_pass(error) and only_if()):
                raise
        await asyncio.sleep(pause)
    return await read()


def may_pass(error: ReplacementError) -> bool:
    """Whether a server or a proxy was too busy, or the connection broke."""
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
