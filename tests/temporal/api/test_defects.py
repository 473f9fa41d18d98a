"""The API and the pages answer a defect of ours with one line, and do not ask for a retry."""

import pytest
from temporalio.exceptions import ApplicationError

from replace_etcd.api import lookup
from replace_etcd.api.site import health
from replace_etcd.runtime.defects import DEFECT
from tests.support.clients.api import working
from tests.support.clients.site import script, signed_in
from tests.support.waiting import until

pytestmark = pytest.mark.tier("ci")

__all__ = ["script"]


def failing_with(error):
    async def fail(*_):
        raise error

    return fail


@pytest.mark.parametrize(
    ("error", "status", "words"),
    [
        (ExceptionGroup("several", [ValueError("hunter2")]), 500, f"{DEFECT}: ValueError ("),
        (ConnectionResetError("hunter2"), 503, "the request failed with ConnectionResetError"),
    ],
)
async def test_an_unexpected_error_in_a_request(api, monkeypatch, error, status, words):
    ann = await signed_in(api, "ann")
    monkeypatch.setattr(lookup, "find", failing_with(error))
    answer = await api.get("/v1/replacements/user-cluster-1")
    assert (answer.status_code, "retry-after" in answer.headers) == (status, status == 503)
    assert (words in answer.json()["detail"], "hunter2" in answer.text) == (True, False)
    page = await ann.open("/replacements/user-cluster-1")
    assert (page.status, words in page.text, "hunter2" in page.text) == (status, True, False)


async def test_a_defect_in_the_survey_of_the_first_page_leaves_the_rest_of_the_page(api, monkeypatch):
    monkeypatch.setattr(health, "survey", failing_with(ValueError()))
    page = await (await signed_in(api, "ann")).sees("/", DEFECT)
    assert (page.status, "Recent runs" in page.text) == (200, True)


async def test_a_defect_in_the_workers_survey(client, api, script):
    line = f"{DEFECT}: ValueError: no port"
    script.always["survey_etcd"] = ApplicationError(line, type="Defect")

    async def answer_of_the_worker():
        answer = await api.get("/v1/etcd-clusters")
        return None if "no worker" in answer.text else answer

    async with working(client, script):
        answer = await until(answer_of_the_worker)
    assert (answer.status_code, answer.json()["detail"], script.calls) == (500, line, ["survey_etcd"])
