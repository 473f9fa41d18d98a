"""The connection to one API server, for requests and for commands in pods alike.

Both check the certificate for the same name, take the same proxy, and carry the worker's present credentials. A request
that gets a 401 was not carried out: it is sent once more, if there are other credentials by then.
"""

import ssl
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any

import aiohttp
from kubernetes.aio.config import ConfigException

from replace_etcd.errors import Unauthenticated
from replace_etcd.kubernetes.client.connection_errors import in_words
from replace_etcd.kubernetes.client.credentials import Credential, Credentials
from replace_etcd.kubernetes.client.proxies import proxy_for
from replace_etcd.kubernetes.client.responses import cluster_error
from replace_etcd.kubernetes.client.sessions import session_by

HEARTBEAT_SECONDS = 5.0
EXEC_PROTOCOL = "v4.channel.k8s.io"
LONGEST_REFUSAL = 8192
WATCH_BUFFER = 2**21  # an event of a watch is one line, and longer than aiohttp's default allows


class Connection:
    """Sends what `ApiServer` and `WebSockets` want to send."""

    def __init__(self, configuration: Any, credentials: Credentials) -> None:
        """`configuration` is the official client's `Configuration`, which has no types."""
        self._configuration = configuration
        self._credentials = credentials
        self._server = str(configuration.host).rstrip("/")
        self._proxy = configuration.proxy or proxy_for(self._server)
        self._to_server = {"server_hostname": configuration.tls_server_name or None}
        self._tls: tuple[str, ssl.SSLContext] | None = None
        self._sessions: dict[str, aiohttp.ClientSession] = {}

    async def close(self) -> None:
        """Close the connections."""
        await self._credentials.close()
        for session in self._sessions.values():
            await session.close()

    async def prepare(self) -> Credential:
        """Return the present credentials; `ConfigException` says what is wrong with them, or with the authority."""
        credential = await self._credentials.current()
        self._tls_for(credential)
        return credential

    @property
    def identity_problem(self) -> str:
        """Why the API server may have answered 401, with the way out."""
        return self._credentials.problem

    async def request(
        self, method: str, path: str, headers: dict[str, str], body: str | None, limit: aiohttp.ClientTimeout
    ) -> aiohttp.ClientResponse:
        """Send a request, and return the answer, whose body is still to be read."""
        session = self._session("requests")

        async def send(credential: Credential) -> aiohttp.ClientResponse:
            identified = [*headers.items(), *credential.headers]
            options: Any = self._to_server | {"ssl": self._tls_for(credential), "timeout": limit}
            with in_words():
                return await session.request(
                    method, f"{self._server}{path}", data=body, headers=identified, **options
                )

        credential = await self._present()
        response = await send(credential)
        if response.status == 401 and (other := await self._other(credential)):
            response.release()
            response = await send(other)
        return response

    async def websocket(self, path: str) -> aiohttp.ClientWebSocketResponse:
        """Open a WebSocket for a command; `ExecRefused` has the status and the text of a refusal."""
        session = self._session("commands", middlewares=(send_once,))

        async def open_it(credential: Credential) -> aiohttp.ClientWebSocketResponse:
            options: Any = self._to_server | {"ssl": self._tls_for(credential)}
            with in_words():
                opened: aiohttp.ClientWebSocketResponse = await session.ws_connect(
                    f"{self._server}{path}",
                    protocols=(EXEC_PROTOCOL,),
                    headers=credential.headers,
                    heartbeat=HEARTBEAT_SECONDS,
                    **options,
                )
            return opened

        credential = await self._present()
        try:
            return await open_it(credential)
        except ExecRefused as error:
            other = await self._other(credential) if error.status == 401 else None
            if other is None:
                raise
        return await open_it(other)

    async def _present(self) -> Credential:
        with _as_unauthenticated():
            return await self.prepare()

    async def _other(self, refused: Credential) -> Credential | None:
        with _as_unauthenticated():
            return await self._credentials.after_refusal(refused)

    def _session(self, purpose: str, **options: Any) -> aiohttp.ClientSession:
        """Return the session for a purpose, made by the first request, since aiohttp needs a running loop."""
        if purpose not in self._sessions:
            common = {"read_bufsize": WATCH_BUFFER, "headers": {"User-Agent": "replace-etcd"}}
            self._sessions[purpose] = session_by(self._proxy, **common, **options)
        return self._sessions[purpose]

    def _tls_for(self, credential: Credential) -> ssl.SSLContext | bool:
        """Return a context of its own for each client certificate: aiohttp keeps their connections apart."""
        if not self._server.startswith("https:"):
            return True
        if self._tls is None or self._tls[0] != credential.certificate:
            self._tls = (credential.certificate, _tls_context(self._configuration, credential.certificate))
        return self._tls[1]


class ExecRefused(aiohttp.ClientError):
    """The API server, or something before it, answered the handshake with an error; its text says why."""

    def __init__(self, status: int, body: bytes) -> None:
        said = " ".join(cluster_error(status, body).message.split())
        super().__init__(f"exec was refused with {status}{': ' if said else ''}{said}")
        self.status = status


async def send_once(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Middleware that keeps aiohttp from sending an exec twice, and from dropping the text of a refusal.

    aiohttp repeats a GET whose connection breaks before the answer, and an exec is one: the command would run twice.
    """
    try:
        response = await send(request)
        if response.status != HTTPStatus.SWITCHING_PROTOCOLS:  # a proxy may answer with a page of its own
            raise ExecRefused(response.status, await response.content.read(LONGEST_REFUSAL))
    except aiohttp.ClientConnectorError:  # nothing was sent, and aiohttp does not repeat it
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise aiohttp.ClientConnectionError(str(error)) from error
    return response


@contextmanager
def _as_unauthenticated() -> Iterator[None]:
    """While the worker runs, credentials that cannot be renewed are a 401 that a retry may end."""
    try:
        yield
    except ConfigException as error:
        raise Unauthenticated(401, "Unauthorized", str(error)) from error


def _tls_context(configuration: Any, certificate: str) -> ssl.SSLContext:
    """Return what checks the server's certificate as kubectl does, and shows the worker's own."""
    try:
        if configuration.verify_ssl:
            context = ssl.create_default_context(
                cafile=configuration.ssl_ca_cert, cadata=configuration.ca_cert_data
            )
            # Go accepts authorities without a key identifier, and intermediate ones, also where Python would not.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        else:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    except (OSError, ValueError) as error:
        raise ConfigException(
            f"the certificate authority of {configuration.host} is not a PEM certificate ({error})"
        ) from error
    if certificate:
        _load(context, certificate)
    return context


def _load(context: ssl.SSLContext, certificate: str) -> None:
    """Python reads a certificate and its key from a file only."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(certificate)
        file.flush()
        try:
            context.load_cert_chain(file.name)
        except (ssl.SSLError, ValueError) as error:
            raise ConfigException(
                f"the worker's client certificate and its key are not a pair of PEM files ({error})"
            ) from error
