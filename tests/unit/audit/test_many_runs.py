"""Listing stays fast with years of runs, also on a database that an earlier release created."""

import pytest
from sqlalchemy import event, inspect, text

from replace_etcd.audit import schema
from replace_etcd.audit.store import AuditStore
from replace_etcd.audit.views import Filters
from replace_etcd.models.audit import EventKind
from replace_etcd.models.result import Outcome
from tests.support.audit.audit_store import BEGAN, Run

pytestmark = pytest.mark.tier("ci")

MANY = 2000
COPIES = """
WITH RECURSIVE copy(number) AS (SELECT 1 UNION ALL SELECT number + 1 FROM copy WHERE number < :many)
INSERT INTO audit_events
SELECT id + 100 * copy.number, run_id || copy.number, events.number, key, kind, at, workflow_id, user_cluster, replica,
       incident, outcome, body, previous, hash
FROM audit_events AS events, copy
"""
LISTS = {
    "everything": {},
    "an admin cluster": {"admin_cluster": "berlin"},
    "a user cluster": {"user_cluster": "user-cluster-1"},
    "a member": {"replica": "kube-etcd-1"},
    "an outcome": {"outcome": Outcome.REPLACED},
    "a person": {"person": "ann"},
    "a time": {"since": BEGAN},
}


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
def test_a_page_takes_no_longer_with_many_runs(url):
    """The work is counted in instructions of SQLite's virtual machine, which no other load on the machine changes."""
    engine, work = schema.engine_of(url), []
    schema.migrate(engine)
    engine.dispose()

    @event.listens_for(engine, "connect")
    def count(connection, _):
        connection.set_progress_handler(lambda: work.append(100), 100)

    store = AuditStore(engine)
    for number in range(20):
        store.append(Run(f"run-{number}-", admin_cluster="berlin").whole())

    def work_for(filters):
        work.clear()
        assert len(store.list(Filters(**filters), limit=10).items) == 10
        return sum(work)

    few = {name: work_for(filters) for name, filters in LISTS.items()}
    with engine.connect().execution_options(writes=True) as connection, connection.begin():
        connection.execute(text(COPIES), {"many": MANY // 20})
    many = {name: work_for(filters) for name, filters in LISTS.items()}
    engine.dispose()
    assert {name: many[name] for name in LISTS if many[name] > 3 * few[name]} == {}


def test_owner_adds_the_indices_to_a_database_of_an_earlier_release(store, url):
    def indices():
        return {index["name"] for index in inspect(engine).get_indexes("audit_events")}

    store.append(Run("one").whole())
    engine = schema.engine_of(url)
    wanted = {index.name for index in schema.INDICES}
    assert indices() > wanted
    with engine.begin() as connection:
        for name in wanted:
            connection.execute(text(f"DROP INDEX {name}"))
    if engine.dialect.name == "postgresql":
        with engine.begin() as connection:
            connection.execute(text(f"CREATE ROLE {(worker := f'worker_{id(url)}')} LOGIN"))
        schema.grant(engine, worker=worker, api=None, reader=None)
        opened = AuditStore.open(url.replace("owner@", f"{worker}@"))
        assert [view.run_id for view in opened.list(Filters(person="ann")).items] == ["one"]
        opened.close()
        assert not indices() & wanted
    AuditStore.open(url).close()
    assert indices() > wanted
    engine.dispose()


def test_a_run_whose_first_event_is_a_rejected_answer_is_found_by_its_user_cluster(store):
    store.record_rejected_update(workflow_id="w", run_id="late", update="approve", by="bob", why="too early")
    store.append([Run("late").event(EventKind.STARTED, request={})])
    assert [view.run_id for view in store.list(Filters(user_cluster="user-cluster-1")).items] == ["late"]
    assert store.list(Filters(user_cluster="user-cluster-2")).items == []
