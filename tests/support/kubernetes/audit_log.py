"""Reads the audit log of a lab's API server, for the requests of one client."""

import json
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit


@dataclass(frozen=True)
class Request:
    """One request to the API server."""

    agent: str
    verb: str
    resource: str
    name: str
    code: int
    began: float
    ended: float
    command: tuple[str, ...] = ()


def requests(log: Path, agent: str, begin: float, end: float) -> list[Request]:
    """Return the requests of a user agent that arrived between `begin` and `end`, in order of arrival."""
    found = [_request(json.loads(line)) for line in log.read_text().splitlines()]
    ours = {
        key: request
        for key, request in found
        if agent in request.agent.lower() and begin <= request.began <= end
    }
    return sorted(ours.values(), key=lambda request: request.began)


def _request(event: dict[str, Any]) -> tuple[object, Request]:
    """Parse an audit event into a key and a request. The two events of a watch have the same key."""
    target = event.get("objectRef") or {}
    names = [target.get("resource"), target.get("subresource")]
    uri = event.get("requestURI", "")
    words = [value for key, value in parse_qsl(urlsplit(uri).query) if key == "command"]
    began = event["requestReceivedTimestamp"]
    request = Request(
        agent=event.get("userAgent", ""),
        verb=event["verb"],
        resource="/".join(name for name in names if name) or uri.partition("?")[0],
        name=target.get("name") or "",
        code=(event.get("responseStatus") or {}).get("code", 0),
        began=_seconds(began),
        ended=_seconds(event["stageTimestamp"]),
        command=tuple(words),
    )
    return event.get("auditID") or (began, uri), request


def _seconds(text: str) -> float:
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()
