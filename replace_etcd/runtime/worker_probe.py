"""`/healthz` and `/readyz` of the worker, for the platform that runs it.

A worker whose credentials have expired still polls Temporal, and its steps fail and are retried: `/readyz` says why.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

from aiohttp import web
from temporalio.service import RPCError

from replace_etcd.errors import ReplacementError

OK = "ok"
ANSWER_SECONDS = 5.0
CACHE_SECONDS = 10.0
Question = Callable[[], Awaitable[object]]


class WorkerProbe:
    """Asks each part at most every ten seconds, however often it is asked itself."""

    def __init__(
        self, questions: Mapping[str, Question], clock: Callable[[], float] = time.monotonic
    ) -> None:
        """A question ends without an exception if its part answers."""
        self._questions, self._clock = questions, clock
        self._lock = asyncio.Lock()
        self._answers: dict[str, str] = {}
        self._until = 0.0

    async def readiness(self) -> dict[str, str]:
        """Return `ok` or the problem of each part."""
        async with self._lock:
            if not self._answers or self._clock() >= self._until:
                said = await asyncio.gather(*map(_answer, self._questions.values()))
                self._answers = dict(zip(self._questions, said, strict=True))
                self._until = self._clock() + CACHE_SECONDS
        return self._answers

    async def _readyz(self, _: web.Request) -> web.Response:
        answers = await self.readiness()
        ready = set(answers.values()) <= {OK}
        return web.json_response({"ready": ready, **answers}, status=200 if ready else 503)

    async def _healthz(self, _: web.Request) -> web.Response:
        """Checks nothing else: a restart would not repair it."""
        return web.json_response({"status": OK})

    @asynccontextmanager
    async def serving(self, address: str | None) -> AsyncIterator[None]:
        """Serve at `HOST:PORT`; without an address, do nothing."""
        if address is None:
            yield
            return
        application = web.Application()
        application.add_routes([web.get("/healthz", self._healthz), web.get("/readyz", self._readyz)])
        runner = web.AppRunner(application, access_log=None)
        await runner.setup()
        try:
            await _listen(runner, address)
            yield
        finally:
            await runner.cleanup()


async def _listen(runner: web.AppRunner, address: str) -> None:
    try:
        target = urlsplit(f"//{address}")
        await web.TCPSite(runner, target.hostname, target.port).start()
    except (OSError, ValueError) as error:
        raise ReplacementError(f"REPLACE_ETCD_PROBE_ADDRESS={address} cannot be used: {error}") from error


async def _answer(question: Question) -> str:
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            await question()
    except TimeoutError:
        return f"no answer within {ANSWER_SECONDS:.0f} s"
    except (ReplacementError, RPCError) as error:
        return str(error)
    return OK
