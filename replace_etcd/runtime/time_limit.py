"""Time limits: one that keeps the last error of the retries that it interrupts, and the one for reading a database.

`asyncio.timeout` cancels a retry loop, and the loop's errors are lost with it. People would then read that something
takes too long, although it has failed again and again for a known reason.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar

LAST_ERROR = "the last error was"
_open_limits = ContextVar[tuple[list[str], ...]]("open_limits", default=())
SLOWEST_READ = 5 * 10**6
"""Bytes in a second. A database that is not cached is read page by page, from a disk that also serves etcd."""


class OutOfTime(TimeoutError):
    """A time limit has expired."""

    def __init__(self, last_error: str) -> None:
        super().__init__()
        self.findings = [f"{LAST_ERROR}: {last_error}"] if last_error else []
        """The last error of the outermost interrupted retry loop, as one statement; empty if no try had failed."""

    def explaining(self, message: str) -> str:
        """Return the caller's message about the time limit, followed by the last error."""
        return "; ".join([message, *self.findings])


@asynccontextmanager
async def time_limit(seconds: float | None) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but raise `OutOfTime`."""
    errors = [""]
    token = _open_limits.set((*_open_limits.get(), errors))
    try:
        async with asyncio.timeout(seconds):
            yield
    except OutOfTime:
        raise
    except TimeoutError as error:
        raise OutOfTime(errors[-1]) from error
    finally:
        _open_limits.reset(token)


@contextmanager
def retrying() -> Iterator[Callable[[object], None]]:
    """Wrap a retry loop, which passes each error to the yielded function. A time limit then reports the last one."""
    errors = list[object]()
    try:
        yield errors.append
    except asyncio.CancelledError:
        for limit_errors in _open_limits.get():
            limit_errors.extend(map(str, errors[-1:]))
        raise


def seconds_to_read(size: int) -> int:
    """Return the seconds to add to a time limit for reading `size` bytes."""
    return size // SLOWEST_READ
