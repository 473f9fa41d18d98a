"""A rate limit: a token bucket, as in client-go (https://pkg.go.dev/k8s.io/client-go/util/flowcontrol).

The worker has one bucket for the API server, so that many concurrent replacements leave capacity for the server's other
clients. The HTTP API has one bucket for each caller.
"""

import asyncio
import time
from collections.abc import Callable


class TokenBucket:
    """Allows `qps` requests per second, and up to `burst` at once after a pause; first come, first served."""

    def __init__(self, qps: float, burst: float, clock: Callable[[], float] = time.monotonic) -> None:
        """`qps=0` means no limit."""
        self._qps, self._burst, self._clock = qps, burst, clock
        self._tokens = float(burst)
        self._counted = clock()

    async def take(self, within: float) -> float | None:
        """Wait for a token and return the seconds waited; return None at once if the wait would exceed `within`.

        No token is consumed in that case: a change must not be sent after its attempt has timed out.
        """
        wait = self.reserve(within)
        if wait:
            await asyncio.sleep(wait)
        return wait

    def reserve(self, within: float) -> float | None:
        """Reserve a token and return the seconds to wait for it; None, reserving nothing, if that exceeds `within`."""
        wait = self.wait()
        if wait > within:
            return None
        self._tokens -= 1
        return wait

    def wait(self) -> float:
        """Return the seconds until the next token is available."""
        if not self._qps:
            return 0.0
        now = self._clock()
        self._tokens = min(self._burst, self._tokens + (now - self._counted) * self._qps)
        self._counted = now
        return max(0.0, 1 - self._tokens) / self._qps
