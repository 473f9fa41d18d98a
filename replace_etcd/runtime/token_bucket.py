"""A rate limit: a token bucket, as in client-go (https://pkg.go.dev/k8s.io/client-go/util/flowcontrol).

The worker has one for the API server, so that many replacements at once leave capacity to its other clients. The HTTP
API has one for each caller.
"""

import asyncio
import time
from collections.abc import Callable


class TokenBucket:
    """A number of requests a second, and a burst after a pause; turns are given in the order of the requests."""

    def __init__(self, qps: float, burst: float, clock: Callable[[], float] = time.monotonic) -> None:
        """`qps=0` means no limit."""
        self._qps, self._burst, self._clock = qps, burst, clock
        self._tokens = float(burst)
        self._counted = clock()

    async def take(self, within: float) -> float | None:
        """Wait for a turn, and return how long that took; return None at once if it would take more than `within`.

        A turn that comes too late is not taken: a change must not be sent after its attempt's time is over.
        """
        wait = self.reserve(within)
        if wait:
            await asyncio.sleep(wait)
        return wait

    def reserve(self, within: float) -> float | None:
        """Take a turn, and return how long to wait for it; None, without a turn, if that is more than `within`."""
        wait = self.wait()
        if wait > within:
            return None
        self._tokens -= 1
        return wait

    def wait(self) -> float:
        """Return how long the next turn would have to wait."""
        if not self._qps:
            return 0.0
        now = self._clock()
        self._tokens = min(self._burst, self._tokens + (now - self._counted) * self._qps)
        self._counted = now
        return max(0.0, 1 - self._tokens) / self._qps
