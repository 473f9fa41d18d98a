"""Reports from the audit: the filter by person, the summary of a year, and CSV that a spreadsheet does not execute."""

import csv
import io
from dataclasses import asdict
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from temporalio.testing import ActivityEnvironment

from activities.engine.audit_log import AuditActivities
from replace_etcd.audit.spreadsheet import as_text, write_csv
from replace_etcd.audit.store import AuditStore
from replace_etcd.audit.views import Filters, view_of
from replace_etcd.audit.year import year_of
from replace_etcd.models.audit import EventKind
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import AuditInput
from replace_etcd.settings import Settings
from tests.support.activity_harness import ScriptedRuns
from tests.support.audit.audit_store import Run


def test_a_person_is_found_by_what_they_requested_or_answered(store: AuditStore) -> None:
    def run(name: str, requested_by: str, approved_by: str, reason: str = "") -> None:
        one = Run(name)
        request = {"requested_by": requested_by, "reason": reason}
        store.append(
            [one.event(EventKind.STARTED, request=request), one.event(EventKind.APPROVED, by=approved_by)]
        )

    run("by-ann", "ann", "bob")
    run("by-jo", 'Jörg "100%"', "ann")
    run("other", "anna", "bob", reason='"requested_by":"ann"')

    def found(person: str) -> set[str]:
        return {view.run_id for view in store.list(Filters(person=person)).items}

    assert found("Ann") == {"by-ann", "by-jo"}
    assert found('Jörg "100%"') == {"by-jo"}
    assert found("%") == set()


async def test_client_identity_is_recorded_if_the_request_names_nobody() -> None:
    appended = []

    async def append(events):
        appended.extend(events)
        return len(events)

    async def requested_by(workflow_id, run_id):
        return f"temporal-cli:ann@{run_id}"

    tools = SimpleNamespace(
        audit=SimpleNamespace(append=append),
        runs=SimpleNamespace(requested_by=requested_by, original_run_id=ScriptedRuns().original_run_id),
        settings=Settings(),
    )
    unsigned, signed = Run("one"), Run("two")
    events = [unsigned.event(EventKind.STARTED, request={}), *signed.whole()]
    input = AuditInput(events=events)
    await ActivityEnvironment().run(AuditActivities(tools).append_audit_events, input)
    assert view_of(appended[:1]).requested_by == "temporal-cli:ann@one"
    assert appended[1:] == events[1:]
    old = view_of(events[:1])  # as written by a release that recorded no requester
    assert (old.who_asked, old.model_dump(mode="json")["requested_by"]) == ("not recorded", "not recorded")


@pytest.mark.parametrize(
    ("text", "written"),
    [
        ("=cmd()", "'=cmd()"),
        ("\t@SUM(1)", "'\t'@SUM(1)"),
        ("disk;=cmd()", "disk;'=cmd()"),
        ('disk;"=cmd()"', 'disk;"\'=cmd()"'),
        ("disk\n+1", "disk\n'+1"),
        ("\uff1d1+1", "'\uff1d1+1"),
        ("INC-7: etcd-1 = gone, 3 + 4 left", "INC-7: etcd-1 = gone, 3 + 4 left"),
    ],
)
def test_no_cell_begins_with_a_formula_wherever_a_spreadsheet_begins_one(text: str, written: str) -> None:
    assert as_text(text) == written


@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_a_line_that_is_split_elsewhere_has_no_formula_either(separator: str) -> None:
    evil = 'x";=1+1;"=1+1"\r\n=1+1,=1+1\t=1+1'
    run = Run(incident=evil)
    target = io.StringIO(newline="")
    write_csv(target, [view_of([run.event(EventKind.STARTED, request={"requested_by": evil})])])
    cells = [
        cell
        for row in csv.reader(io.StringIO(target.getvalue(), newline=""), delimiter=separator)
        for cell in row
    ]
    assert not [cell for cell in cells if cell.lstrip().startswith(("=", "+", "-", "@"))]


def test_year_has_days_outcomes_and_repeated_replacements(store: AuditStore) -> None:
    for day, outcome in ((1, Outcome.REPLACED), (1, Outcome.REFUSED), (31, Outcome.REPLACED)):
        store.append(Run(began=datetime(2025, 12, day, 23, 59, tzinfo=UTC)).whole(outcome))
    store.append(Run(began=datetime(2026, 1, 1, tzinfo=UTC)).whole())
    year = year_of(store, 2025, Filters())
    assert (year.total, year.outcomes, year.median_seconds) == (3, {"replaced": 2, "refused": 1}, 3.0)
    assert [(day.date, day.count, day.state) for day in year.days] == [
        ("2025-12-01", 2, "mild"),
        ("2025-12-31", 1, "good"),
    ]
    assert [asdict(one) for one in year.repeated] == [
        {"user_cluster": "user-cluster-1", "replica": "kube-etcd-1", "count": 2, "admin_cluster": ""}
    ]
