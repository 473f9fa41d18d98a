"""Credentials are renewed before they expire and after a 401, and a failing source is not called constantly."""

import asyncio
import base64
import json
from datetime import UTC, datetime, timedelta

import pytest

from replace_etcd.kubernetes.client.admin_cluster import ConfigException
from replace_etcd.kubernetes.client.credentials import Credential, Credentials, bearer, expiry_of


class FakeIssuer:
    """A credential source with a manual clock; each credential is valid for a minute."""

    def __init__(self) -> None:
        self.now = 0.0
        self.given = 0
        self.problem = ""
        self.same = False

    def clock(self) -> float:
        return self.now

    async def __call__(self) -> Credential:
        if self.problem:
            raise ConfigException(self.problem)
        self.given += not self.same
        return Credential(bearer(str(self.given)), expires=datetime.now(UTC) + timedelta(minutes=1))


async def token_of(credentials: Credentials) -> str:
    """Return the current token, and let a renewal that has started in the background finish."""
    found = await credentials.current()
    for _ in range(3):
        await asyncio.sleep(0)
    return found.headers[0][1]


async def test_credential_is_renewed_before_it_expires() -> None:
    issuer = FakeIssuer()
    credentials = Credentials(issuer, issuer.clock)
    assert await token_of(credentials) == "Bearer 1"
    issuer.now = 47
    assert await token_of(credentials) == "Bearer 1"
    issuer.now = 49
    assert [await token_of(credentials) for _ in range(2)] == ["Bearer 1", "Bearer 2"]


async def test_old_credential_is_used_while_the_renewal_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    issuer = FakeIssuer()
    credentials = Credentials(issuer, issuer.clock)
    old = await credentials.current()
    issuer.now, issuer.problem = 49, "log in again"
    assert [await token_of(credentials) for _ in range(2)] == ["Bearer 1"] * 2
    object.__setattr__(old, "expires", datetime.now(UTC))
    with pytest.raises(ConfigException, match="log in again"):
        await credentials.current()
    issuer.now, issuer.problem = 55, ""
    assert await token_of(credentials) == "Bearer 2"


async def test_concurrent_401s_cause_one_renewal() -> None:
    issuer = FakeIssuer()
    credentials = Credentials(issuer, issuer.clock)
    refused = await credentials.current()
    others = await asyncio.gather(*(credentials.after_refusal(refused) for _ in range(3)))
    assert [other and other.headers for other in others] == [bearer("2")] * 3


async def test_a_failed_renewal_after_a_401_is_retried_only_after_a_pause() -> None:
    issuer = FakeIssuer()
    credentials = Credentials(issuer, issuer.clock)
    refused = await credentials.current()
    issuer.problem = "this account is closed"
    with pytest.raises(ConfigException, match="this account is closed"):
        await credentials.after_refusal(refused)
    issuer.problem = ""
    assert await credentials.after_refusal(refused) is None
    issuer.now = 5
    assert await credentials.after_refusal(refused) is not None


def jwt(**claims: object) -> str:
    payload = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip("=")
    return f"e30.{payload}.c2ln"


def test_expiry_is_read_only_from_a_valid_jwt() -> None:
    assert expiry_of(jwt(exp=1_700_000_000)) == datetime(2023, 11, 14, 22, 13, 20, tzinfo=UTC)
    assert [expiry_of(other) for other in ("opaque", "a.b.c", jwt(sub="ann"), jwt(exp="soon"), "")] == [
        None
    ] * 5


def test_a_401_is_explained() -> None:
    expired = Credential(bearer(jwt(exp=1_700_000_000)), source="in /home/ann/config").problem
    assert expired == (
        "the API server does not accept these credentials: its token expired 2023-11-14 22:13 UTC;"
        " renew it in /home/ann/config"
    )
    assert "has expired, or its account was deleted" in Credential(bearer("opaque")).problem
    assert "names no user with credentials" in Credential().problem
