"""A SOCKS5 server on loopback, like `ssh -D`, that maps host names known only to it to local ports."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress

LOOPBACK = "127.0.0.1"

GRANTED, REFUSED = b"\x00", b"\x05"
NO_LOGIN, LOGIN = b"\x00", b"\x02"


class SocksServer:
    """Records the requested destinations. If it has a login, it requires clients to authenticate."""

    def __init__(self, ports: Mapping[str, int], login: tuple[str, str] | None = None) -> None:
        self.asked: list[str] = []
        self.address = ""
        self._ports, self._login = ports, login

    @asynccontextmanager
    async def running(self) -> AsyncIterator[SocksServer]:
        """Listen until the end of the block."""
        server = await asyncio.start_server(self._serve, LOOPBACK, 0)
        self.address = "{}:{}".format(*server.sockets[0].getsockname())
        try:
            yield self
        finally:
            server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            if await self._knows(reader, writer):
                await self._connect(reader, writer)
        writer.close()

    async def _knows(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Authenticate the client by RFC 1928, and by RFC 1929 for a username and password."""
        _, number = await reader.readexactly(2)
        await reader.readexactly(number)
        writer.write(b"\x05" + (LOGIN if self._login else NO_LOGIN))
        if self._login is None:
            return True
        await reader.readexactly(1)
        known = (await _text(reader), await _text(reader)) == self._login
        writer.write(b"\x01" + (GRANTED if known else REFUSED))
        return known

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        kind = (await reader.readexactly(4))[3]
        assert kind == 3, "the client has resolved the name itself"
        name = await _text(reader)
        self.asked.append(name)
        await reader.readexactly(2)
        port = self._ports.get(name)
        writer.write(b"\x05" + (REFUSED if port is None else GRANTED) + b"\x00\x01" + bytes(6))
        if port is not None:
            there, back = await asyncio.open_connection(LOOPBACK, port)
            await asyncio.gather(_copy(reader, back), _copy(there, writer))


async def _text(reader: asyncio.StreamReader) -> str:
    (length,) = await reader.readexactly(1)
    return (await reader.readexactly(length)).decode()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    writer.close()
