"""A client for individual members of the user cluster's etcd, over etcd's JSON gateway with mutual TLS.

The lab has its own etcd client so that a judgement never depends on the code under test. Members are reached at their
pod's current address, under the name in their certificate.
"""

from __future__ import annotations

import base64
import secrets
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import aiohttp

from lab.fixture.names import CLIENT_PORT, SERVICE
from lab.pki import ClientFiles

Json = dict[str, Any]

Locate = Callable[[str], str]
"""The current address of a replica; raises LookupError when it has none."""


class Unreachable(Exception):
    """The member did not answer, so it is unknown whether the request took effect."""


class NotSent(Exception):
    """The connection to the member failed, so the request had no effect."""


class Refused(Exception):
    """The member answered with an error."""


ASKS_FOR_A_TOKEN = ("user name is empty", "invalid auth token", "permission denied")
LOGIN_SECONDS = 5.0


@dataclass(frozen=True)
class Login:
    """The lab's etcd user and password: with authentication on, the JSON gateway accepts no certificate as a user."""

    name: str = "lab"
    password: str = field(default_factory=lambda: secrets.token_hex(8), repr=False)


def encode(text: str) -> str:
    """Encode a key or a value in base64, as the gateway requires."""
    return base64.b64encode(text.encode()).decode()


def decode(text: str) -> str:
    """Decode a base64 key or value from the gateway into text."""
    return base64.b64decode(text).decode()


class EtcdGateway:
    """One connection pool for all members."""

    def __init__(
        self,
        pki: ClientFiles,
        locate: Locate,
        server_name: str = f"{{replica}}.{SERVICE}",
        login: Login | None = None,
    ) -> None:
        self._context = ssl.create_default_context(cafile=str(pki.ca))
        self._context.load_cert_chain(pki.client.certificate, pki.client.key)
        self._locate = locate
        self._server_name = server_name
        self._login = login
        self._tokens: dict[str, str] = {}
        self._addresses: dict[str, str] = {}
        self._session: aiohttp.ClientSession | None = None

    async def close(self) -> None:
        """Close the connections."""
        if self._session is not None:
            await self._session.close()
            self._session = None

    async def call(self, replica: str, path: str, body: Json | None = None, *, timeout: float = 2.0) -> Json:
        """Send one request to one member; log in and retry if the member requires a new token."""
        try:
            return await self._post(replica, path, body, timeout)
        except Refused as refusal:
            if self._login is None or not any(words in str(refusal) for words in ASKS_FOR_A_TOKEN):
                raise
        self._tokens.pop(replica, None)
        login = {"name": self._login.name, "password": self._login.password}
        self._tokens[replica] = (await self._post(replica, "auth/authenticate", login, LOGIN_SECONDS))[
            "token"
        ]
        return await self._post(replica, path, body, timeout)

    async def _post(self, replica: str, path: str, body: Json | None, timeout: float) -> Json:
        if self._session is None:
            self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=self._context, limit=0))
        try:
            address = self._locate(replica)
            if (
                self._addresses.setdefault(replica, address) != address
            ):  # a restored etcd hangs on an old token
                self._addresses[replica] = address
                self._tokens.pop(replica, None)
            url = f"https://{address}:{CLIENT_PORT}/v3/{path}"
            limit = aiohttp.ClientTimeout(total=timeout)
            name = self._server_name.format(replica=replica)
            token = {"Authorization": self._tokens[replica]} if replica in self._tokens else {}
            async with self._session.post(
                url, json=body or {}, timeout=limit, server_hostname=name, headers=token
            ) as response:
                answer: Json = await response.json(content_type=None)
                if response.status != 200:
                    raise Refused(str(answer.get("message", answer)))
                return answer
        except (aiohttp.ClientConnectorError, LookupError) as error:
            raise NotSent(f"{replica}: {error}") from error
        except (aiohttp.ClientError, TimeoutError, ValueError) as error:
            raise Unreachable(f"{replica}: {error or type(error).__name__}") from error

    async def put(self, replica: str, key: str, value: str, *, timeout: float = 1.0) -> int:
        """Write one key; return the revision of the acknowledgement."""
        body = {"key": encode(key), "value": encode(value)}
        answer = await self.call(replica, "kv/put", body, timeout=timeout)
        return int(answer["header"]["revision"])

    async def keys(self, replica: str, prefix: str, page: int = 5000) -> tuple[set[str], int]:
        """Read all keys with a prefix from this member's local store, and the revision that the member has reached."""
        found: set[str] = set()
        first, end = prefix, prefix[:-1] + chr(ord(prefix[-1]) + 1)
        while True:
            body = {
                "key": encode(first),
                "range_end": encode(end),
                "serializable": True,
                "keys_only": True,
                "limit": page,
            }
            answer = await self.call(replica, "kv/range", body, timeout=10)
            names = [decode(item["key"]) for item in answer.get("kvs", [])]
            found.update(names)
            if not answer.get("more"):
                return found, int(answer["header"]["revision"])
            first = names[-1] + "\0"

    async def status(self, replica: str) -> Json:
        """The member's own view: version, leader, whether it is a learner."""
        return await self.call(replica, "maintenance/status", timeout=1.0)

    async def serves(self, replica: str) -> bool:
        """Whether the member can accept writes: it answers, has a leader, and is not a learner."""
        try:
            status = await self.status(replica)
        except (NotSent, Refused, Unreachable):
            return False
        return status.get("leader", "0") != "0" and not status.get("isLearner")

    async def members(self, replica: str, *, linearizable: bool = False) -> list[Json]:
        """Return this member's member list, with hexadecimal ids. The read is linearizable since etcd 3.5."""
        body = {"linearizable": True} if linearizable else {}
        answer = await self.call(replica, "cluster/member/list", body)
        return [
            {
                "id": f"{int(item['ID']):x}",
                "name": item.get("name", ""),
                "learner": bool(item.get("isLearner", False)),
                "started": bool(item.get("name")),
                "peer_urls": item.get("peerURLs", []),
            }
            for item in answer.get("members", [])
        ]
