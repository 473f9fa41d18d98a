"""A proxy that adds authentication and authorization to Temporal's dev server, which has neither.

It requires a certificate or an API key, and refuses calls by name. It forwards HTTP/2 frame by frame. Both ends must
see the headers of every request, because later headers refer to them. So a refused request also begins at the server,
and is reset there before it has a body.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trustme
from hpack import Decoder, Encoder

ONE_NAMESPACE_MAY_NOT = ("GetClusterInfo", "GetSearchAttributes", "ListNamespaces", "AddSearchAttributes")
"""The calls that Temporal refuses to an identity that may only write in one namespace."""

PREFACE = 24
"""The length of the preface with which an HTTP/2 client begins."""
HEADERS, RST_STREAM = 1, 3
END_STREAM, END_HEADERS, PADDED, PRIORITY = 1, 4, 8, 32
CANCEL = bytes([0, 0, 0, 8])
DEADLINE_EXCEEDED, PERMISSION_DENIED, UNAUTHENTICATED = "4", "7", "16"
SAID = {DEADLINE_EXCEEDED: "context deadline exceeded"}


def certificates(folder: Path) -> tuple[ssl.SSLContext, dict[str, str]]:
    """Return a server's TLS context that requires a client certificate, and the settings of a client that has one."""
    authority = trustme.CA()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.configure_trust(context)
    client = authority.issue_cert("worker.test")
    files = {
        "SERVER_CA_CERT": authority.cert_pem,
        "CLIENT_CERT": client.cert_chain_pems[0],
        "CLIENT_KEY": client.private_key_pem,
    }
    for name, pem in files.items():
        pem.write_to_path(folder / name)
    return context, {f"TEMPORAL_TLS_{name}_PATH": str(folder / name) for name in files}


@asynccontextmanager
async def guarded(
    server: str,
    context: ssl.SSLContext | None = None,
    *,
    api_key: str | None = None,
    refused: Collection[str] = (),
    status: str = PERMISSION_DENIED,
) -> AsyncIterator[str]:
    """Run the proxy during the block and yield its address; with a TLS context, it uses TLS.

    `refused` names the calls that are answered with `status`, and may be changed while the proxy runs.
    """
    if context:
        context.set_alpn_protocols(["h2"])
    connections: set[asyncio.Task[None]] = set()

    def refusal(headers: dict[str, str]) -> str | None:
        if api_key and headers.get("authorization") != f"Bearer {api_key}":
            return UNAUTHENTICATED
        return status if headers[":path"].rpartition("/")[2] in refused else None

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.add(asyncio.current_task())  # type: ignore[arg-type]
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            answers, upstream = await asyncio.open_connection(*server.split(":"))
            try:
                await asyncio.gather(_ask(reader, upstream, writer, refusal), _answer(answers, writer))
            finally:
                upstream.transport.abort()
        writer.transport.abort()

    listener = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context)
    try:
        yield f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
    finally:
        listener.close()
        for connection in connections:
            connection.cancel()
        await asyncio.gather(*connections, return_exceptions=True)


async def _ask(
    reader: asyncio.StreamReader,
    upstream: asyncio.StreamWriter,
    writer: asyncio.StreamWriter,
    refusal: Callable[[dict[str, str]], str | None],
) -> None:
    """Forward the client's requests, and answer the refused ones directly."""
    decoder, over = Decoder(), set()
    upstream.write(await reader.readexactly(PREFACE))
    while True:
        head, body = await _frame(reader)
        kind, flags, stream = head[3], head[4], head[5:]
        if stream in over:
            continue
        upstream.write(head + body)
        if kind == HEADERS:
            assert flags & END_HEADERS
            assert not flags & PADDED
            headers = dict(decoder.decode(body[5:] if flags & PRIORITY else body))
            if status := refusal(headers):
                over.add(stream)
                upstream.write(_frame_of(RST_STREAM, 0, stream, CANCEL))
                writer.write(_frame_of(HEADERS, END_STREAM | END_HEADERS, stream, _refused(status)))
        await upstream.drain()


async def _answer(answers: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Forward the server's responses in whole frames, so that a refusal is never written into the middle of a frame."""
    while True:
        head, body = await _frame(answers)
        writer.write(head + body)
        await writer.drain()


async def _frame(reader: asyncio.StreamReader) -> tuple[bytes, bytes]:
    head = await reader.readexactly(9)
    return head, await reader.readexactly(int.from_bytes(head[:3], "big"))


def _frame_of(kind: int, flags: int, stream: bytes, body: bytes) -> bytes:
    return len(body).to_bytes(3, "big") + bytes([kind, flags]) + stream + body


def _refused(status: str) -> bytes:
    """Encode a refusal with headers that the client does not index, since the server does not know them."""
    fields = {
        ":status": "200",
        "content-type": "application/grpc",
        "grpc-status": status,
        "grpc-message": SAID.get(status, "Request unauthorized."),
    }
    return Encoder().encode([(name, value, True) for name, value in fields.items()])
