"""Error responses in the format of RFC 9457, for errors of the API and of its framework."""

import json
import logging
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

from pydantic import BaseModel, Field
from starlette.responses import Response

from replace_etcd.models.failure import Failure
from replace_etcd.runtime import defects

MEDIA_TYPE = "application/problem+json"


class ProblemBody(BaseModel):
    """The body of an error; some have more fields."""

    type: str = Field(examples=["urn:replace-etcd:already-runs"])
    title: str
    status: int
    detail: str = ""


class Problem(Exception):
    """An error response; `detail` says what is wrong and what to do."""

    def __init__(
        self,
        status: int,
        kind: str,
        detail: str | Failure,
        *,
        headers: Mapping[str, str] | None = None,
        **more: Any,
    ) -> None:
        super().__init__(str(detail))
        self.status = status
        self.kind = kind
        self.failure = Failure.of(detail)
        self.detail = str(detail)
        self.headers = dict(headers or {})
        self.more = more

    def response(self) -> Response:
        """Build the response; the JSON is pure ASCII, because text from a request may not be valid Unicode."""
        body = {
            "type": f"urn:replace-etcd:{self.kind}",
            "title": HTTPStatus(self.status).phrase,
            "status": self.status,
            "detail": self.detail,
        }
        content = json.dumps(body | self.more)
        return Response(content, status_code=self.status, headers=self.headers, media_type=MEDIA_TYPE)


def not_found(detail: str) -> Problem:
    """A 404 problem."""
    return Problem(404, "not-found", detail)


def unavailable(detail: str | Failure) -> Problem:
    """A 503 problem, which asks the client to retry."""
    return Problem(503, "unavailable", detail, headers={"Retry-After": "5"})


def defect(detail: str) -> Problem:
    """A 500 problem, which no retry cures."""
    return Problem(500, "defect", detail)


def unexpected(error: Exception) -> Problem:
    """Log an error that no code has expected, and return its problem. Only the log gets the error's message."""
    logging.getLogger(__name__).error("a request failed", exc_info=error)
    if defects.is_defect(error):
        return defect(f"{defects.DEFECT}: {defects.evidence_of(error, with_message=False)}")
    return unavailable(
        f"the request failed with {type(defects.main_error(error)).__name__}; see the API's log"
    )


def documented(*statuses: int) -> dict[int | str, dict[str, Any]]:
    """The errors of a route, for the OpenAPI description."""
    schema = {"$ref": "#/components/schemas/ProblemBody"}
    content = {MEDIA_TYPE: {"schema": schema}}
    return {status: {"description": HTTPStatus(status).phrase, "content": content} for status in statuses}
