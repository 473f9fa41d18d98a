"""Lasting slowness is reported with its figures, gets a cause only on evidence, and keeps no run from its work."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.value import Logs
from replace_etcd.models.etcd_diagnosis import ActionKind
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import Installed, crashes, serves, waits

MINUTE = range(60, 0, -2)


def apply(at, took, size):
    fields = {"took": took, "response": f"range_response_count:1 size:{size}" if size else ""}
    return json.dumps({"level": "warn", "ts": at.isoformat(), "msg": "apply request took too long"} | fields)


def call(at, took, size):
    fields = {"time spent": took, "response size": size}
    return json.dumps({"level": "warn", "ts": at.isoformat(), "msg": "request stats"} | fields)


def in_3_4(at, took, size):
    result = f"range_response_count:1 size:{size}" if size else "error:context canceled"
    message = f'read-only range request "key:a" with result "{result}" took too long ({took}) to execute'
    return f"{at:%Y-%m-%d %H:%M:%S.%f} W | etcdserver: {message}"


def log_of(warning=apply, ages=MINUTE, took="2.1s", size=30):
    return ex.SERVED + "".join(warning(ex.NOW - timedelta(seconds=age), took, size) + "\n" for age in ages)


def diagnosis_with(log, last=None, throttled=None):
    etcd = Installed(resources={"limits": {"cpu": "50m"}})
    observed = etcd.observation(serves() | {"logs": Logs(log)}, serves(), last or serves())
    return assess(
        replace(observed, members=[replace(member, throttled=throttled) for member in observed.members])
    )


each_warning = pytest.mark.parametrize("warning", [apply, call, in_3_4])


@each_warning
def test_lasting_slowness_has_its_figures(warning):
    diagnosis = diagnosis_with(log_of(warning))
    assert "etcd-0 answers slowly (30 slow requests in 58 s: median 2.1 s" in diagnosis.summary
    assert "healthy" not in diagnosis.summary


@each_warning
def test_slowness_of_an_etcd_with_few_requests_is_reported(warning):
    assert "6 slow requests in 50 s" in diagnosis_with(log_of(warning, MINUTE[::5])).summary


def test_slowness_that_floods_the_log_is_reported():
    assert diagnosis_with(log_of(ages=[age / 200 for age in range(3000, 0, -1)])).slow


@each_warning
@pytest.mark.parametrize(
    "log",
    [
        {"ages": MINUTE[::8]},
        {"ages": MINUTE[::5], "took": "900ms"},
        {"ages": MINUTE[::5], "size": 2**16},
        {"ages": [30] * 600 + [1]},
        {"ages": range(200, 100, -1)},
        {"took": "150.3ms"},
        {"size": 0},
    ],
    ids=[
        "a few",
        "a few in each interval",
        "periodic large read",
        "one pause",
        "over",
        "busy",
        "without a quorum",
    ],
)
def test_other_slow_requests_are_normal(warning, log):
    assert diagnosis_with(log_of(warning, **log)).summary == "All three members are healthy."


@pytest.mark.parametrize(
    ("throttled", "size", "advice"),
    [(None, 30, "not known"), (0.02, 30, "not known"), (0.9, 30, "limits.cpu"), (None, 2**22, "fewer keys")],
)
def test_cause_is_named_only_on_evidence(throttled, size, advice):
    sentence = diagnosis_with(log_of(size=size), throttled=throttled).next.remedy.sentence
    assert [words for words in ("not known", "limits.cpu", "fewer keys") if words in sentence] == [advice]


def test_slowness_neither_blocks_a_replacement_nor_spoils_the_outcome_of_a_run():
    assert diagnosis_with(log_of()).is_healthy
    assert diagnosis_with(log_of(), crashes(ex.DAMAGED)).next.kind is ActionKind.REPLACE


def test_member_that_is_too_slow_for_a_status_is_not_replaced():
    diagnosis = diagnosis_with("", waits(log_of()))
    assert (diagnosis.next.kind, "etcd-2 answers slowly" in diagnosis.summary) == (ActionKind.REPAIR, True)
