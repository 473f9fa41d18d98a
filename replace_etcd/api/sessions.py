"""The sessions of browsers that have signed in with a token.

API processes share no secret, and the file of tokens must not be enough to sign in. So the cookie contains the token,
encrypted with a key that is derived from the token's hash. Every process can open it, the cookie alone does not reveal
the token, and deleting the token's line ends all its sessions.

A cookie counts only while its session is listed, so a list that is lost or cannot be read admits nobody. The list is in
the audit, which all processes share. If the audit cannot store a session, that session is *local*: it is listed only in
the memory of its process.
"""

import base64
import hashlib
import hmac
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Self

import structlog
from cryptography.fernet import Fernet, InvalidToken

from replace_etcd.api.problems import Problem, unavailable
from replace_etcd.api.tokens import Token, TokenFile, digest_of
from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.audit.store import AuditUnavailable
from replace_etcd.models.failure import Failure
from replace_etcd.models.remedy import Remedy

COOKIE = "replace_etcd_session"
LOCAL = ".local"
ONLY_IN_ITS_PROCESS = (
    "the audit could not store your session, which is therefore known only to the API process"
    " at which you have signed in, until that process ends"
)


@dataclass(frozen=True)
class Session:
    """A browser's session. Its forms have to send `form_key`, which no other site can know."""

    token: Token
    form_key: str


@dataclass(frozen=True)
class Cookie:
    """The parts of a session's cookie."""

    token_name: str
    sealed: bytes
    is_local: bool = False

    @classmethod
    def parse(cls, text: str) -> Self | None:
        """The cookie with this text; None if the text is malformed."""
        try:
            name, sealed = (bytes.fromhex(part) for part in text.removesuffix(LOCAL).split("."))
        except ValueError:
            return None
        return cls(name.decode(errors="replace"), sealed, text.endswith(LOCAL))

    @property
    def form_key(self) -> str:
        """The key that identifies the session. Pages show this key, so it does not reveal the cookie."""
        return hashlib.sha256(self.sealed).hexdigest() + self._suffix

    @property
    def _suffix(self) -> str:
        return LOCAL if self.is_local else ""

    def __str__(self) -> str:
        return f"{self.token_name.encode().hex()}.{self.sealed.hex()}{self._suffix}"


class Sessions:
    """Begins, finds and ends sessions."""

    def __init__(
        self,
        tokens: TokenFile,
        hours: float,
        clock: Callable[[], float] = time.time,
        *,
        audit: AuditKeeper | None = None,
    ) -> None:
        self.seconds = round(hours * 3600)
        self._tokens = tokens
        self._clock = clock
        self._audit = audit or AuditKeeper("")
        self._local: dict[str, datetime] = {}

    async def begin(self, token: Token, secret: str) -> str:
        """List a new session, and return its cookie."""
        now = int(self._clock())
        began, oldest = datetime.fromtimestamp(now, UTC), datetime.fromtimestamp(now - self.seconds, UTC)
        cookie = Cookie(token.name, _cipher(token).encrypt_at_time(secret.encode(), now))
        digest = digest_of(cookie.form_key)
        try:
            await self._audit.ask(
                lambda store: store.add_session(digest, token.name, began, expired_before=oldest)
            )
        except AuditUnavailable as error:
            structlog.get_logger().warning("a session is known only to this process", reason=str(error))
            cookie = replace(cookie, is_local=True)
            self._local = {form_key: at for form_key, at in self._local.items() if at >= oldest}
            self._local[cookie.form_key] = began
        return str(cookie)

    async def find(self, cookie: str) -> Session | None:
        """The session of a cookie; None if the cookie is invalid or expired, or if its session is not listed."""
        parsed = Cookie.parse(cookie)
        if parsed is None:
            return None
        token = self._token_in(parsed)
        if token is None or not await self._is_listed(parsed):
            return None
        return Session(token, parsed.form_key)

    async def end(self, form_key: str) -> None:
        """Delete a session from its list; 503 if this process cannot change that list."""
        if not form_key.endswith(LOCAL):
            try:
                await self._audit.ask(lambda store: store.delete_session(digest_of(form_key)))
            except AuditUnavailable as error:
                raise _not_signed_out(str(error)) from error
        elif self._local.pop(form_key, None) is None:
            raise _not_signed_out(ONLY_IN_ITS_PROCESS)

    def _token_in(self, cookie: Cookie) -> Token | None:
        for token in self._tokens.named(cookie.token_name):
            try:
                secret = _cipher(token).decrypt_at_time(cookie.sealed, self.seconds, int(self._clock()))
            except InvalidToken:
                continue
            if self._tokens.find(secret.decode(errors="replace")) == token:
                return token
        return None

    async def _is_listed(self, cookie: Cookie) -> bool:
        if cookie.is_local:
            return cookie.form_key in self._local
        try:
            return await self._audit.ask(lambda store: store.has_session(digest_of(cookie.form_key)))
        except AuditUnavailable as error:
            structlog.get_logger().warning("a session cannot be checked", reason=str(error))
            return False


def _not_signed_out(why: str) -> Problem:
    remedy = Remedy.of("go back, and press Sign out again").otherwise(
        "to end the session in any case, have your token revoked"
    )
    return unavailable(Failure(cause="you are not signed out", findings=[why], remedies=[remedy]))


def _cipher(token: Token) -> Fernet:
    # Releases that consult no list use another label, and so accept none of these cookies.
    return Fernet(base64.urlsafe_b64encode(hmac.digest(token.digest.encode(), b"listed session", "sha256")))
