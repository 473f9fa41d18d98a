"""The PostgreSQL configuration in `docker-compose.yml`, tested against a real PostgreSQL."""

import os
import socket
import subprocess
from pathlib import Path

import pytest
from sqlalchemy.exc import OperationalError

from replace_etcd.audit.schema import engine_of
from tests.support.audit import postgres
from tests.support.repository.compose import SERVICES, environment_of

pytestmark = pytest.mark.tier("ci")

ROOT = Path(__file__).parents[3]
PASSWORDS = {f"AUDIT_{role}_PASSWORD": f"{role}: it's 100% @home/#1" for role in ("OWNER", "WORKER", "API")}


def test_database_is_healthy_once_initialised_and_accepts_the_audit_passwords(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    path = f"{postgres.binaries()}:{os.environ['PATH']}"
    _, *health = SERVICES["postgresql"]["healthcheck"]["test"]
    with postgres.running() as url, socket.socket() as held:
        held.bind(("127.0.0.1", 0))  # reserves the port
        port = held.getsockname()[1]
        probe = {"PATH": path, "PGPORT": str(port)}
        early = subprocess.run(health, env=probe, capture_output=True, text=True, check=False, timeout=60)
        assert "no response" in early.stdout, "the server answers on its socket only"
        held.close()
        postgres.open_port(url, port)
        subprocess.run(health, env=probe, check=True, capture_output=True, timeout=60)

        folder = url.partition("host=")[2]
        create = probe | PASSWORDS | {"PGHOST": folder, "PGUSER": postgres.OWNER}
        subprocess.run(["sh", ROOT / "deploy/compose/create-audit.sh"], env=create, check=True, timeout=60)
        for name in ("audit-schema", "worker", "api"):
            sign_in(environment_of(name), port, monkeypatch)


def sign_in(environment: dict[str, str], port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Sign in as a service does: with the URL and the password from its environment, and no other password."""
    password = PASSWORDS[environment["PGPASSWORD"].removeprefix("${").removesuffix("}").partition(":")[0]]
    engine = engine_of(environment["REPLACE_ETCD_AUDIT"].replace("@postgresql/", f"@127.0.0.1:{port}/"))
    monkeypatch.setenv("PGPASSWORD", "a default")
    with pytest.raises(OperationalError, match="password authentication failed"):
        engine.connect()
    monkeypatch.setenv("PGPASSWORD", password)
    engine.connect().close()
    engine.dispose()
