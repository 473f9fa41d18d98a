"""Rate limits of tokens and addresses, in the memory of this process."""

from __future__ import annotations

import math
import time
from collections import OrderedDict
from collections.abc import Callable

from replace_etcd.runtime.token_bucket import TokenBucket

MAX_KEYS = 10_000


class RateLimits:
    """One token bucket for each key; the key that was used least recently is dropped when there are too many."""

    def __init__(self, per_minute: float, clock: Callable[[], float] = time.monotonic) -> None:
        self._per_minute = per_minute
        self._clock = clock
        self._buckets: OrderedDict[str, TokenBucket] = OrderedDict()

    def take(self, key: str) -> int:
        """Count one request; return 0 if it is allowed, otherwise the seconds until a request is allowed again."""
        bucket = self._buckets.pop(key, None) or self._new_bucket()
        self._buckets[key] = bucket
        if len(self._buckets) > MAX_KEYS:
            self._buckets.popitem(last=False)
        return 0 if bucket.reserve(within=0) is not None else max(1, math.ceil(bucket.wait()))

    def _new_bucket(self) -> TokenBucket:
        return TokenBucket(self._per_minute / 60, max(1.0, self._per_minute / 4), self._clock)
