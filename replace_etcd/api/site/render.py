"""Renders a page with its navigation and its security headers, and renders an error as a page for a browser."""

import base64
import hashlib
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import cache
from http import HTTPStatus
from importlib.resources import files
from typing import Any
from urllib.parse import quote, urlencode

from jinja2 import ChoiceLoader, Environment, PackageLoader
from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.types import Scope

from replace_etcd.api.authentication import LOGIN, is_browser, is_page
from replace_etcd.api.problems import Problem
from replace_etcd.api.services import services
from replace_etcd.api.settings import ApiSettings
from replace_etcd.audit.page import environment
from replace_etcd.runs.advice import repair_command
from replace_etcd.runs.view import title_of

SCRIPT = (files(__package__) / "templates" / "refresh.js").read_text(encoding="utf-8")
UNCACHED = (files(__package__) / "templates" / "uncached.js").read_text(encoding="utf-8")
HASHES = " ".join(
    f"'sha256-{base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()}'"
    for script in (SCRIPT, UNCACHED)
)
HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'unsafe-inline'; img-src data:; connect-src 'self'; "
        f"script-src {HASHES}; "
        "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
    ),
    "Referrer-Policy": "same-origin",  # with `no-referrer`, a form sends `Origin: null`
}


def now() -> datetime:
    """The time up to which a page counts durations."""
    return datetime.now(UTC)


def page(request: Request, template: str, status: int = HTTPStatus.OK, **variables: Any) -> Response:
    """A page of the site."""
    return _page(request.scope, services(request).settings, template, status, variables)


def redirect(request: Request, path: str) -> Response:
    """Send the browser to a page of the site."""
    return RedirectResponse(f"{services(request).settings.root}{path}", HTTPStatus.SEE_OTHER)


def problem_response(problem: Problem, scope: Scope, settings: ApiSettings) -> Response:
    """The problem as a page if the client has asked for a page, otherwise as JSON."""
    headers, path = Headers(scope=scope), scope["path"]
    if problem.status == HTTPStatus.UNAUTHORIZED and _uses_the_login(path, headers):
        query = "" if (wanted := _page_of(scope, problem)) == "/" else f"?{urlencode({'next': wanted})}"
        return RedirectResponse(f"{settings.root}{LOGIN}{query}", HTTPStatus.SEE_OTHER)
    if not wants_page(scope):
        return problem.response()
    heading = HTTPStatus(problem.status).phrase
    variables = {"problem": problem, "heading": heading, "again": _page_of(scope, problem)}
    response = _page(scope, settings, "problem.html", problem.status, variables)
    response.headers.update(problem.headers)
    return response


def wants_page(scope: Scope) -> bool:
    """Whether the client has asked for a page, and so gets an error as a page."""
    return is_page(scope["path"]) and "text/html" in Headers(scope=scope).get("accept", "")


def _uses_the_login(path: str, headers: Headers) -> bool:
    """Whether a 401 redirects to the login page. Programs and spreadsheets get the challenge for a password instead."""
    return path == "/" or (is_page(path) and is_browser(headers))


def _page_of(scope: Scope, problem: Problem) -> str:
    """Return the page that was requested, or the page of a form or a download. A restored tab GETs a form's address."""
    path = quote(f"/{scope['path'].lstrip('/')}").removesuffix(".csv").removesuffix(".html")
    if scope["method"] != "GET" or problem.status == HTTPStatus.METHOD_NOT_ALLOWED:
        return path.rpartition("/")[0] or "/"
    return f"{path}?{scope['query_string'].decode('latin-1')}" if scope["query_string"] else path


def _page(
    scope: Scope, settings: ApiSettings, template: str, status: int, variables: Mapping[str, Any]
) -> Response:
    common = {
        "frame": "site.html",
        "root": settings.root,
        "path": scope["path"],
        "viewer": scope.get("state", {}).get("caller"),
        "now": now(),
        "script": SCRIPT,
        "uncached": UNCACHED,
        "title_of": title_of,
        "repair_command": repair_command,
    }
    text = _templates().get_template(template).render(**common, **variables)
    return HTMLResponse(text.encode(errors="replace"), status, HEADERS)


@cache
def _templates() -> Environment:
    loaders = [PackageLoader(package) for package in ("replace_etcd.api.site", "replace_etcd.audit")]
    return environment().overlay(loader=ChoiceLoader(loaders))
