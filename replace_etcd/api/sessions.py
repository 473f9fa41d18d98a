"""The sessions of browsers that have signed in with a token.

API processes share no secret, and the file of tokens must not be enough to sign in. So the cookie contains the token,
encrypted with a key that is derived from the token's hash. Every process can open it, the cookie alone does not reveal
the token, and deleting the token's line ends all its sessions.
"""

import base64
import hmac
import time
from collections.abc import Callable
from dataclasses import dataclass

from cryptography.fernet import Fernet, InvalidToken

from replace_etcd.api.tokens import Token, TokenFile

COOKIE = "replace_etcd_session"


@dataclass(frozen=True)
class Session:
    """A browser's session. Its forms have to send `form_key`, which no other site can know."""

    token: Token
    form_key: str


class Sessions:
    """Creates and checks the cookies of sessions."""

    def __init__(self, tokens: TokenFile, hours: float, clock: Callable[[], float] = time.time) -> None:
        self.seconds = round(hours * 3600)
        self._tokens = tokens
        self._clock = clock
        self._ended: dict[str, float] = {}

    def begin(self, token: Token, secret: str) -> str:
        """The cookie of a new session."""
        sealed = _cipher(token).encrypt_at_time(secret.encode(), int(self._clock()))
        return f"{token.name.encode().hex()}.{sealed.hex()}"

    def find(self, cookie: str) -> Session | None:
        """The session of a cookie; None if the cookie is invalid or expired, or if the session has ended."""
        try:
            name, sealed = (bytes.fromhex(part) for part in cookie.split("."))
        except ValueError:
            return None
        for token in self._tokens.named(name.decode(errors="replace")):
            cipher = _cipher(token)
            try:
                secret = cipher.decrypt_at_time(sealed, self.seconds, int(self._clock()))
            except InvalidToken:
                continue
            # The key is made from the decoded bytes, because base64 has several spellings of the same bytes.
            form_key = hmac.digest(secret, base64.urlsafe_b64decode(sealed), "sha256").hex()
            if form_key not in self._ended and self._tokens.find(secret.decode(errors="replace")) == token:
                return Session(token, form_key)
        return None

    def end(self, form_key: str) -> None:
        """Refuse copies of a session's cookie from now on, in this process."""
        now = self._clock()
        self._ended = {key: until for key, until in self._ended.items() if until > now}
        self._ended[form_key] = now + self.seconds + 60  # Fernet allows that much difference between clocks


def _cipher(token: Token) -> Fernet:
    return Fernet(base64.urlsafe_b64encode(hmac.digest(token.digest.encode(), b"session", "sha256")))
