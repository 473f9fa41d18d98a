"""Reads the audit log of a lab's API server, to count and time the requests of one client."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable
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

    @property
    def what(self) -> str:
        """The kind of request, such as `patch nodes` or `exec etcdctl`."""
        return f"exec {self.command[0]}" if self.command else f"{self.verb} {self.resource}"


def requests(log: Path, agent: str, begin: float, end: float) -> list[Request]:
    """Return the requests of a user agent that arrived between `begin` and `end`, in order of arrival."""
    found = [_request(json.loads(line)) for line in log.read_text().splitlines()]
    ours = {
        key: request
        for key, request in found
        if agent in request.agent.lower() and begin <= request.began <= end
    }
    return sorted(ours.values(), key=lambda request: request.began)


def by_verb(found: Iterable[Request]) -> dict[str, int]:
    """Count the requests of each kind."""
    return dict(Counter(request.what for request in found).most_common())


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


def refused_additions(found: Iterable[Request]) -> dict[str, float]:
    """Return how long etcd refused the new member (its HealthInterval): from the first `member add` to the last."""
    sent = [request.began for request in found if _adds(request.command)]
    return {"etcd's HealthInterval": round(sent[-1] - sent[0], 3)} if len(sent) > 1 else {}


def silent_probes(found: Iterable[Request], replica: str, begin: float, end: float) -> float:
    """Return the seconds between `begin` and `end` in which a probe waited for the failed member's endpoint."""
    return in_commands((request for request in found if _asks(request.command, replica)), begin, end)


def in_commands(found: Iterable[Request], begin: float, end: float) -> float:
    """Return the seconds between `begin` and `end` in which at least one command ran in a pod."""
    spans = sorted(
        (request.began, min(request.ended, end))
        for request in found
        if begin <= request.began < end and request.command
    )
    total, until = 0.0, begin
    for began, ended in spans:
        total += max(0.0, ended - max(began, until))
        until = max(until, ended)
    return round(total, 3)


def _asks(command: tuple[str, ...], replica: str) -> bool:
    return any(word.startswith("--endpoints=") and f"//{replica}." in word for word in command)


def _adds(command: tuple[str, ...]) -> bool:
    return any(command[number : number + 2] == ("member", "add") for number in range(len(command)))
