"""Sends the API requests that Hypothesis generates from the API's OpenAPI description."""

import time
import unittest
from collections import Counter
from contextlib import suppress
from typing import Any, cast

import hypothesis
import schemathesis
from hypothesis import HealthCheck, Phase
from schemathesis import GenerationMode
from schemathesis.python import asgi
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

from tests.support.clients.api import Api

SECONDS = 30.0
EXAMPLES = 100
CHECKS = [status_code_conformance, content_type_conformance, response_schema_conformance]
MODES = [GenerationMode.POSITIVE, GenerationMode.NEGATIVE]


class Fuzzer:
    """Sends generated requests to each operation, for an equal share of the time.

    At least one valid and one invalid request are sent, however slow the machine is.
    """

    def __init__(self, api: Api, known: str) -> None:
        self._headers = {"Authorization": f"Bearer {api.secrets['bob']}"}
        schema = schemathesis.openapi.from_asgi("/openapi.json", api.app)
        self.operations: list[Any] = [cast(Any, found).ok() for found in schema.get_all_operations()]
        self._app = api.app
        self._known = known
        self.seen: Counter[int] = Counter()
        self.tried: set[tuple[str, GenerationMode]] = set()

    def run(self) -> None:
        """Send valid and invalid requests to each operation."""
        share = SECONDS / len(self.operations) / len(MODES)
        with asgi.get_client(cast(Any, self._app)) as session:
            for operation in self.operations:
                for mode in MODES:
                    # An operation without input has no invalid input; and running out of time is not a failure.
                    with suppress(hypothesis.errors.Unsatisfiable, unittest.SkipTest):
                        self._try(operation, mode, session, time.monotonic() + share)

    def _try(self, operation: Any, mode: GenerationMode, session: Any, until: float) -> None:
        @hypothesis.settings(
            max_examples=EXAMPLES,
            deadline=None,
            database=None,
            derandomize=True,
            phases=[Phase.generate],
            suppress_health_check=list(HealthCheck),
        )
        @hypothesis.given(operation.as_strategy(generation_mode=mode))
        def one(case: Any) -> None:
            if time.monotonic() > until and (operation.label, mode) in self.tried:
                raise unittest.SkipTest("its share of the time is over")
            self.tried.add((operation.label, mode))
            self._send(case, session)

        one()

    def _send(self, case: Any, session: Any) -> None:
        if "id" in case.path_parameters and self.seen.total() % 2:
            case.path_parameters["id"] = self._known
            if "wait" in (case.query or {}):
                case.query["wait"] = 0.1  # the known run does not change
        answer = case.call(headers=self._headers, session=session)
        self.seen[answer.status_code] += 1
        is_not_set_up = answer.status_code == 503 and "PagerDuty is not set up" in answer.text
        assert answer.status_code < 500 or is_not_set_up, f"{case.as_curl_command()}: {answer.text}"
        case.validate_response(answer, checks=CHECKS)
