"""The proxy between the workers and the API server, which injects faults according to rules.

A worker sends plain HTTP requests under `/via/ACTIVITY/`, so that a rule can select an activity's requests. The proxy
forwards them with the certificate of the lab's kubeconfig. A rule belongs to one namespace and applies an action to a
number of matching requests: answer, break the connection before or after forwarding, hold, or cut off an exec.
"""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from types import TracebackType
from typing import Any, Self
from urllib.parse import unquote_plus

import aiohttp
from aiohttp import web
from yarl import URL

from lab.kubeconfig import Access

Json = dict[str, Any]

PREFIX = "via"
PASSED_ON = ("Accept", "Content-Type")
STATUS_CHANNEL = 3
PROTOCOL = "v4.channel.k8s.io"
NO_LIMIT = aiohttp.ClientTimeout(total=None)
REASONS = {403: "Forbidden", 404: "NotFound", 409: "Conflict", 429: "TooManyRequests", 500: "InternalError"}


class NotRunning(Exception):
    """A command cannot be started; the exec's handshake is refused with this status and this body."""

    def __init__(self, status: int, body: bytes = b"") -> None:
        super().__init__(status)
        self.status = status
        self.body = body


@dataclass(frozen=True)
class Call:
    """A request of a worker."""

    activity: str
    method: str
    path: str
    """The path with its query, without the `/via/ACTIVITY` prefix."""
    namespace: str
    body: bytes = b""

    @property
    def is_exec(self) -> bool:
        """Whether the request runs a command in a container."""
        return "/exec?" in self.path

    @property
    def is_log(self) -> bool:
        """Whether the request reads the log of a container."""
        return self.path.partition("?")[0].endswith("/log")

    @property
    def is_watch(self) -> bool:
        """Whether the request is a watch, whose response is a stream."""
        return "watch=1" in self.path


class Passage:
    """One request in the proxy, and the operations that an action can apply to it."""

    def __init__(self, proxy: Proxy, request: web.BaseRequest, call: Call) -> None:
        self.call = call
        self._proxy = proxy
        self._request = request

    async def through(self) -> web.StreamResponse:
        """Forward the request, and return the response."""
        if self.call.is_exec:
            return await self._exec()
        if self.call.is_watch:
            return await self._watch()
        if self._is_for_missing_kubelet:
            if log := self._proxy.logs.get(self.call.path.partition("/log?")[0].rpartition("/")[2]):
                return web.Response(text=log)
            return self.answer(404, message="the modelled nodes keep no logs")
        async with self._proxy.send(self._request, self.call) as answer:
            headers = {name: answer.headers[name] for name in ("Content-Type",) if name in answer.headers}
            return web.Response(status=answer.status, body=await answer.read(), headers=headers)

    async def to_the_end(self) -> None:
        """Forward the request and let it complete, even if the worker no longer waits for the response."""
        if self._is_for_missing_kubelet:
            return
        if not self.call.is_exec:
            async with self._proxy.send(self._request, self.call) as answer:
                await answer.read()
            return
        with suppress(aiohttp.WSServerHandshakeError, NotRunning):
            async with self._proxy.command(self.call) as frames:
                async for frame in frames:
                    if frame[0] == STATUS_CHANNEL:
                        return

    @property
    def _is_for_missing_kubelet(self) -> bool:
        """The API server would send the request to the kubelet's port of this machine, which is not the test's."""
        return self.call.is_log and not self._proxy.has_kubelets

    async def accept(self) -> None:
        """Complete an exec's handshake before the command starts, so that a fault occurs after the handshake."""
        await web.WebSocketResponse(protocols=(PROTOCOL,), compress=False).prepare(self._request)

    def drop(self) -> web.Response:
        """Break the connection to the worker; the returned response is never read."""
        if self._request.transport is not None:
            self._request.transport.abort()
        return web.Response()

    def answer(self, status: int, retry_after: int | None = None, message: str = "injected") -> web.Response:
        """Respond instead of the API server."""
        reason = REASONS[status]
        body = {
            "kind": "Status",
            "status": "Failure",
            "code": status,
            "reason": reason,
            "message": message,
        }
        headers = {} if retry_after is None else {"Retry-After": str(retry_after)}
        return web.json_response(body, status=status, headers=headers)

    async def _watch(self) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        async with self._proxy.send(self._request, self.call) as answer:
            if answer.status >= 400:
                return web.Response(status=answer.status, body=await answer.read())
            response.enable_chunked_encoding()
            await response.prepare(self._request)
            async for chunk in answer.content.iter_any():
                await response.write(chunk)
        return response

    async def _exec(self) -> web.StreamResponse:
        stdin = asyncio.Queue[bytes]()
        try:
            async with self._proxy.command(self.call, stdin) as frames:
                front = web.WebSocketResponse(protocols=(PROTOCOL,), compress=False)
                await front.prepare(self._request)
                listening = asyncio.create_task(_until_closed(front, stdin))
                try:
                    async for frame in frames:
                        await front.send_bytes(frame)
                finally:
                    listening.cancel()
                await front.close()
                return front
        except aiohttp.WSServerHandshakeError as error:
            return web.Response(status=error.status)
        except NotRunning as error:
            return web.Response(status=error.status, body=error.body)


Commands = Callable[[str, str, list[str]], Awaitable[dict[int, bytes]]]
"""Runs a command in a pod of a namespace, and returns the output of each channel."""
Act = Callable[[Passage], Awaitable[web.StreamResponse]]


@dataclass
class Rule:
    """Applies an action to matching requests, a given number of times (None: to all of them)."""

    matches: Callable[[Call], bool]
    act: Act
    times: int | None = 1
    met: int = 0

    def meets(self, call: Call) -> bool:
        """Whether the rule applies to this request; a match is counted."""
        if self.times is not None and self.met >= self.times:
            return False
        if not self.matches(call):
            return False
        self.met += 1
        return True


def on(
    activity: str | None = None, method: str | None = None, path: str = "", nth: int = 1
) -> Callable[[Call], bool]:
    """Match by activity, method and a regular expression for the path, from the nth such request on."""
    seen = 0

    def matches(call: Call) -> bool:
        nonlocal seen
        if activity not in (None, call.activity) or method not in (None, call.method):
            return False
        if not re.search(path, call.path):
            return False
        seen += 1
        return seen >= nth

    return matches


def answers(status: int, retry_after: int | None = None) -> Act:
    """Return an action that refuses a request without forwarding it."""

    async def act(passage: Passage) -> web.StreamResponse:
        return passage.answer(status, retry_after)

    return act


async def reset(passage: Passage) -> web.StreamResponse:
    """Break the connection without forwarding the request."""
    return passage.drop()


async def lose_the_answer(passage: Passage) -> web.StreamResponse:
    """Forward the request, and break the connection before the response."""
    if passage.call.is_exec:
        await passage.accept()
    if not passage.call.is_watch:
        await passage.to_the_end()
    return passage.drop()


async def drop_in_the_middle(passage: Passage) -> web.StreamResponse:
    """Break the connection of an accepted exec, while its command continues."""
    await passage.accept()
    passage.drop()
    await passage.to_the_end()
    return web.Response()


@dataclass
class Held:
    """An action that holds a request until the test either forwards or drops it."""

    arrived: asyncio.Event = field(default_factory=asyncio.Event)
    gate: asyncio.Event = field(default_factory=asyncio.Event)
    finished: asyncio.Event = field(default_factory=asyncio.Event)
    lost: bool = False

    async def __call__(self, passage: Passage) -> web.StreamResponse:
        self.arrived.set()
        await self.gate.wait()
        try:
            return passage.drop() if self.lost else await passage.through()
        except ConnectionError, aiohttp.ClientError:
            return web.Response()  # the worker has given up meanwhile
        finally:
            self.finished.set()

    def release(self) -> None:
        """Forward the held request."""
        self.gate.set()

    def lose(self) -> None:
        """Drop the held request."""
        self.lost = True
        self.gate.set()


class Proxy:
    """The fault-injecting proxy. Rules are kept by namespace, and `watchers` see every request before the rules do."""

    def __init__(self, access: Access, commands: Commands | None = None) -> None:
        """With `commands`, execs and logs are answered here and not by a kubelet behind the API server."""
        self._commands = commands
        self.has_kubelets = commands is None
        self.logs: dict[str, str] = {}
        """Without kubelets, the log of each pod of this name."""
        self.tenants: dict[str, str] = {}
        """The user cluster of each node whose name does not contain its namespace."""
        self.rules: dict[str, list[Rule]] = {}
        self.watchers: list[Callable[[Call], None]] = []
        self.url = ""
        self._access = access
        self._runner: web.ServerRunner | None = None
        self._session: aiohttp.ClientSession | None = None
        self._answering: set[asyncio.Task[Any]] = set()

    async def __aenter__(self) -> Self:
        connector = aiohttp.TCPConnector(ssl=self._access.context, limit=0)
        self._session = aiohttp.ClientSession(
            connector=connector, timeout=NO_LIMIT, auto_decompress=False, middlewares=[_keep_refusal]
        )
        server = web.Server(self._handle, access_log=None)
        self._runner = web.ServerRunner(server, shutdown_timeout=0.1)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        host, port = self._runner.addresses[0][:2]
        self.url = f"http://{host}:{port}"
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._runner is not None:  # first: a request that still comes in needs the session
            await self._runner.cleanup()
        for task in self._answering:  # their clients are gone, and the runner no longer tracks them
            task.cancel()
        await asyncio.gather(*self._answering, return_exceptions=True)
        if self._session is not None:
            await self._session.close()

    def address(self, activity: str) -> str:
        """The server address for the requests of one activity."""
        return f"{self.url}/{PREFIX}/{activity}"

    def send(self, request: web.BaseRequest, call: Call) -> Any:
        """Forward a request; returns an async context manager for the response."""
        headers = {name: request.headers[name] for name in PASSED_ON if name in request.headers}
        url = self._access.server + call.path
        return self._client.request(call.method, _verbatim(url), data=call.body or None, headers=headers)

    @asynccontextmanager
    async def command(
        self, call: Call, stdin: asyncio.Queue[bytes] | None = None
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """Forward an exec, and provide the frames of the response, each a channel and its data."""
        if self._commands is not None:
            pod = call.path.partition("?")[0].split("/")[6]
            running = asyncio.ensure_future(self._commands(call.namespace, pod, command_of(call)))
            yield _frames(await asyncio.shield(running))
            return
        url = _verbatim(self._access.server + call.path)
        async with self._client.ws_connect(url, protocols=(PROTOCOL,)) as backend:
            sending = asyncio.create_task(_send(stdin or asyncio.Queue(), backend))
            try:
                yield _binary(backend)
            finally:
                sending.cancel()

    @property
    def _client(self) -> aiohttp.ClientSession:
        assert self._session is not None
        return self._session

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        task = asyncio.current_task()
        assert task is not None
        self._answering.add(task)
        try:
            return await self._answer(request)
        finally:
            self._answering.discard(task)

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        activity, _, rest = request.raw_path.removeprefix(f"/{PREFIX}/").partition("/")
        body = await request.read() if request.can_read_body else b""
        path = f"/{rest}"
        namespace = namespace_of(path, body)
        call = Call(activity, request.method, path, self.tenants.get(namespace, namespace), body)
        for watcher in self.watchers:
            watcher(call)
        passage = Passage(self, request, call)
        rule = next((rule for rule in self.rules.get(call.namespace, ()) if rule.meets(call)), None)
        try:
            return await (rule.act(passage) if rule else passage.through())
        except ConnectionError, aiohttp.ClientError:
            return passage.drop()


def command_of(call: Call) -> list[str]:
    """Return the command line of an exec request."""
    return [unquote_plus(word) for word in re.findall(r"command=([^&]*)", call.path)]


def namespace_of(path: str, body: bytes = b"") -> str:
    """Return the user cluster of a request; a node of the model backend is named after its namespace."""
    if found := re.match(r"/apis?/[^?]*/namespaces/([^/?]+)", path):
        return found[1].removesuffix("-gke-onprem-mgmt")
    if found := re.match(r"/api/v1/nodes/([^/?]+)", path) or re.search(r"spec\.nodeName%3D([^&]+)", path):
        return found[1].rpartition(".")[0] or found[1]
    if "selfsubjectaccessreviews" in path and body:
        asked = json.loads(body)["spec"]["resourceAttributes"]
        return str(asked.get("namespace", ""))
    return ""


async def _keep_refusal(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """aiohttp discards the body of a refused handshake, which tells a stopped container from an unreachable node."""
    response = await send(request)
    if "Upgrade" in request.headers and response.status != HTTPStatus.SWITCHING_PROTOCOLS:
        raise NotRunning(response.status, await response.read())
    return response


def _verbatim(url: str) -> URL:
    """Keep the query as it is, since it is already encoded."""
    return URL(url, encoded=True)


async def _binary(backend: aiohttp.ClientWebSocketResponse) -> AsyncIterator[bytes]:
    async for message in backend:
        if message.type is aiohttp.WSMsgType.BINARY and message.data:
            yield message.data


async def _frames(output: dict[int, bytes]) -> AsyncIterator[bytes]:
    for channel, data in output.items():
        yield bytes([channel]) + data


async def _until_closed(front: web.WebSocketResponse, stdin: asyncio.Queue[bytes]) -> None:
    """Read what the worker sends: the command's input, and pings, which are answered by reading."""
    with suppress(ConnectionError, RuntimeError):
        async for message in front:
            if message.type is aiohttp.WSMsgType.BINARY:
                stdin.put_nowait(message.data)


async def _send(stdin: asyncio.Queue[bytes], backend: aiohttp.ClientWebSocketResponse) -> None:
    with suppress(ConnectionError):
        while True:
            await backend.send_bytes(await stdin.get())
