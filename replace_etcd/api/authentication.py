"""Authenticates the sender of a request by its token, and checks that the token's roles allow the route."""

from __future__ import annotations

import base64
import binascii
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated

from fastapi import Depends, Request, Security
from fastapi.security import HTTPBearer
from starlette.datastructures import Headers
from starlette.types import Scope

from replace_etcd.api.problems import Problem
from replace_etcd.api.tokens import Role, Token, TokenFile

# These need no token: probes, metrics, the OpenAPI description, and the webhook whose body is signed.
OPEN_PATHS = frozenset({"/healthz", "/readyz", "/metrics", "/openapi.json", "/v1/webhooks/pagerduty"})
PAGES = ("/replacements", "/replacements.csv", "/etcd-clusters")
CODEC = "/v1/codec"
REALM = 'realm="replace-etcd", charset="UTF-8"'


@dataclass(frozen=True)
class Caller:
    """The sender of a request, identified by its token."""

    name: str
    token: Token


def authenticate(scope: Scope, tokens: TokenFile) -> Caller | None:
    """The owner of the token in the request; None if the request has no valid token."""
    secret = _secret(Headers(scope=scope), scope)
    token = tokens.find(secret) if secret else None
    return Caller(token.name, token) if token else None


def _secret(headers: Headers, scope: Scope) -> str | None:
    """The bearer token, or the password of a browser.

    A browser also sends the password when another site makes the request. So the password is accepted only for reading
    pages, and for the codec, which changes nothing and whose responses only the Web UI can read.
    """
    scheme, _, value = headers.get("authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return value.strip()
    opens = (scope["method"] == "GET" and _is_page(scope["path"])) or is_codec(scope["path"])
    if scheme.lower() == "basic" and opens:
        try:
            return base64.b64decode(value.strip(), validate=True).decode().partition(":")[2]
        except (binascii.Error, UnicodeDecodeError):
            return None
    return None


def unauthenticated(path: str) -> Problem:
    """A 401 that says how to authenticate for this path."""
    if _is_page(path):
        detail, scheme = "use a token with the role read as the password", "Basic"
    else:
        detail, scheme = "send Authorization: Bearer TOKEN; `replace-etcd api token` creates one", "Bearer"
    return Problem(401, "unauthenticated", detail, headers={"WWW-Authenticate": f"{scheme} {REALM}"})


def is_codec(path: str) -> bool:
    """Whether the path belongs to the codec server."""
    return path.startswith(f"{CODEC}/")


def _is_page(path: str) -> bool:
    return any(path == page or path.startswith(f"{page}/") for page in PAGES)


def permitted(*roles: Role) -> Callable[[Request], Caller]:
    """A dependency that requires a token with one of these roles."""

    def check(request: Request) -> Caller:
        caller: Caller | None = request.state.caller
        if caller is None or not caller.token.roles & set(roles):
            raise Problem(403, "role-missing", f"this needs a token with the role {' or '.join(roles)}")
        return caller

    return check


# Only for the OpenAPI description: the middleware authenticates before a route is chosen.
BEARER = HTTPBearer(auto_error=False, description="created by `replace-etcd api token`", scheme_name="token")
BEARER_TOKEN = [Security(BEARER)]
Reader = Annotated[Caller, Depends(permitted(Role.READ))]
Starter = Annotated[Caller, Depends(permitted(Role.START))]
Approver = Annotated[Caller, Depends(permitted(Role.APPROVE))]
Operator = Annotated[Caller, Depends(permitted(Role.START, Role.APPROVE))]
Decrypter = Annotated[Caller, Depends(permitted(Role.DECRYPT))]
Alerter = Annotated[Caller, Depends(permitted(Role.ALERT, Role.START))]
