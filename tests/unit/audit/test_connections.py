"""The audit reaches PostgreSQL as libpq's other clients do: through a pooler, with options, and at several hosts."""

from contextlib import closing
from urllib.parse import quote

import pytest
import pytest_asyncio
from psycopg import connect
from psycopg.conninfo import conninfo_to_dict

from lab.control_plane.serving import LOOPBACK, reserve_port
from replace_etcd.audit import schema
from replace_etcd.audit.schema import AuditUnavailable
from replace_etcd.audit.store import AuditStore
from tests.support.audit import pgbouncer, postgres
from tests.support.audit.audit_store import Run, a_database

pytestmark = pytest.mark.tier("ci")

LIMITS = "SELECT current_setting('statement_timeout'), current_setting('lock_timeout')"
PLACES = "SELECT schemaname FROM pg_tables WHERE tablename = 'audit_events'"
MINE = f"&options={quote('-c search_path=mine')}"


@pytest.fixture
def database(server):
    return a_database(server)


@pytest_asyncio.fixture
async def pooled(database):
    async with pgbouncer.before(database) as url:
        yield url


def rows(url, statement):
    """As another client of the database."""
    with connect(url) as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else []


def limits(url):
    engine = schema.engine_of(url)
    with engine.connect() as connection:
        found = tuple(connection.exec_driver_sql(LIMITS).one())
    engine.dispose()
    return found


@pytest.mark.server
@pytest.mark.needs("postgresql", "pgbouncer")
async def test_two_programs_share_a_pooler_in_transaction_mode(pooled):
    """The driver prepares a statement at its sixth use, under a name that the other program has used already."""
    with closing(AuditStore.open(pooled)) as worker, closing(AuditStore.open(pooled)) as api:
        for store in (worker, api) * 8:
            store.append(Run().whole())
        verified = api.verify()
        assert (len(api.list().items), verified.runs, verified.problems) == (16, 16, [])


@pytest.mark.server
@pytest.mark.needs("postgresql", "pgbouncer")
async def test_our_time_limits_apply_behind_a_pooler_and_reach_no_other_client(pooled):
    assert limits(pooled) == ("10s", "5s")
    with closing(AuditStore.open(pooled)) as store:
        store.append(Run().whole())
    assert rows(pooled, LIMITS) == [("0", "0")]


@pytest.mark.server
@pytest.mark.needs("postgresql")
def test_the_options_of_the_url_choose_the_schema(database):
    rows(database, "CREATE SCHEMA mine")
    with closing(AuditStore.open(database + MINE)) as store:
        assert store.append(Run().whole()) == 4
    AuditStore.open(database + MINE).close()
    assert rows(database, PLACES) == [("mine",)]


@pytest.mark.server
@pytest.mark.needs("postgresql")
def test_a_time_limit_of_the_url_wins_and_the_other_limit_stays(database):
    assert limits(f"{database}&options={quote('-c statement_timeout=0')}") == ("0", "5s")


@pytest.mark.server
@pytest.mark.needs("postgresql")
def test_no_second_audit_hides_an_audit_that_is_outside_the_search_path(database):
    rows(database, "CREATE SCHEMA mine")
    with closing(AuditStore.open(database)) as store:
        store.append(Run().whole())
    with pytest.raises(
        AuditUnavailable, match="in the schema public, which the option search_path leaves out"
    ):
        AuditStore.open(database + MINE)
    assert rows(database, PLACES) == [("public",)]
    with closing(AuditStore.open(f"{database}{MINE},public")) as store:
        assert store.verify().runs == 1


@pytest.mark.server
@pytest.mark.needs("postgresql")
def test_the_next_host_serves_if_the_first_is_down():
    with postgres.with_password("secret") as url, reserve_port() as down:
        several = url.replace("@", f"@{LOOPBACK}:{down.getsockname()[1]},")
        with closing(AuditStore.open(f"{several}?target_session_attrs=read-write")) as store:
            assert store.append(Run().whole()) == 4


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://ann:a,b@one:5432,two:5433/audit?sslmode=require",
        "postgresql://one,two:5433/audit",
        "postgresql://ann@[::1]:5432,%2Frun%2FPostgres:5433/audit",
        "postgresql://ann@%2Frun%2Fpostgresql/audit",
        "postgresql://ann@one/audit?connect_timeout=30&options=-c%20search_path%3Dmine",
    ],
)
def test_the_driver_gets_what_libpq_reads_in_the_url(url, monkeypatch):
    given = {}

    def refuse(**parameters):
        given.update(parameters)
        raise ConnectionAbortedError

    monkeypatch.setattr("psycopg.connect", refuse)
    with pytest.raises(ConnectionAbortedError):
        schema.engine_of(url).connect()
    expected = conninfo_to_dict(url)
    assert {name: str(given[name]) for name in expected} == expected


def test_an_error_names_every_host_and_no_password(tmp_path):
    hosts = ",".join(quote(str(tmp_path / name), safe="") for name in ("one", "two"))
    with pytest.raises(AuditUnavailable, match=r"one.*two.* cannot be used") as raised:
        AuditStore.open(f"postgresql://ann:hunter2@{hosts}/audit?password=hunter2&sslpassword=hunter2")
    assert "hunter2" not in str(raised.value)
