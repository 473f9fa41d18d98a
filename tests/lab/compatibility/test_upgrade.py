"""A release begins a replacement with real etcd, and this code finishes it, on one audit in PostgreSQL."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from sqlalchemy import text
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from lab.options import LabOptions
from lab.processes import Component
from lab.temporal_server import running_temporal
from replace_etcd.api.tokens import add, new_token
from replace_etcd.audit.schema import engine_of
from replace_etcd.audit.store import AuditStore
from replace_etcd.models.result import ReplacementResult
from tests.support.audit import postgres
from tests.support.backends.lab import lab_backend
from tests.support.clients.api_process import url_of
from tests.support.product import NAMESPACE, ProductHarness, replaced
from tests.support.releases.kept import unpack
from tests.support.waiting import until

COMMITS = {
    "0.1.0": "dfd2e8e",
    "0.2.0": "3f3e070",
    "0.3.0": "1deecba6",
    "0.4.0": "be03dde7",
    "0.5.0": "cf86ebae",
    "0.6.0": "df0e2ed7",
    "0.7.0": "c3c8e367",
    "0.8.0": "ad98ed50",
    "0.9.0": "0871610d",
}
ALL = pytest.mark.tier("all")
WITHIN = 240.0
REPOSITORY = Path(__file__).parents[3]
WORKER, API = "worker", "api"

pytestmark = [pytest.mark.tier("ci"), pytest.mark.needs("git"), pytest.mark.timeout(900)]


@pytest.fixture
def source(release, tmp_path):
    """The folder with the source of the release."""
    commit, archive = COMMITS[release], tmp_path / "source.tar"
    command = ["git", "archive", "--output", archive, commit, "--", ".", ":!tests"]
    if subprocess.run(command, cwd=REPOSITORY, capture_output=True, check=False, timeout=WITHIN).returncode:
        pytest.skip(f"no commit {commit} in this clone: git fetch --unshallow")
    unpack(archive.read_bytes(), tmp_path / "source")
    return tmp_path / "source"


@pytest.fixture
def released(source, tmp_path):
    """The folder in which the wheel of the release is installed."""
    wheels, site = tmp_path / "wheels", tmp_path / "site"
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "--no-input"]
    offline = ["--no-deps", "--no-index"]
    subprocess.run(
        [*pip, "wheel", *offline, "--no-build-isolation", "--wheel-dir", wheels, source],
        check=True,
        timeout=WITHIN,
    )
    subprocess.run(
        [*pip, "install", *offline, "--target", site, *wheels.iterdir()], check=True, timeout=WITHIN
    )
    return site


@pytest.fixture
def database():
    """An empty PostgreSQL with a role for the workers and one for the APIs; its URL has a place for the role."""
    with postgres.running() as url:
        engine = engine_of(url)
        with engine.begin() as connection:
            for role in (WORKER, API):
                connection.execute(text(f"CREATE ROLE {role} LOGIN"))
        engine.dispose()
        yield url.replace(f"//{postgres.OWNER}@", "//{}@")


def migrate(url, code, folder):
    """As the owner, with the code of a release."""
    subprocess.run(
        [sys.executable, "-m", "replace_etcd.cli", "audit", "migrate", "--worker", WORKER, "--api", API],
        env={**os.environ, "PYTHONPATH": str(code), "REPLACE_ETCD_AUDIT": url.format(postgres.OWNER)},
        cwd=folder,
        check=True,
        timeout=WITHIN,
    )


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize(
    ("release", "shapes", "fields"),
    [
        pytest.param("0.1.0", (), {}, id="0.1.0", marks=ALL),
        pytest.param(
            "0.2.0", ("options-in-config-map",), {}, id="0.2.0 with a copy of a ConfigMap", marks=ALL
        ),
        pytest.param("0.3.0", (), {}, id="0.3.0", marks=ALL),
        pytest.param("0.4.0", (), {}, id="0.4.0 with the runbook", marks=ALL),
        pytest.param("0.4.0", (), {"procedure": "in-place"}, id="0.4.0 in place", marks=ALL),
        pytest.param("0.5.0", (), {"procedure": "in-place"}, id="0.5.0 in place", marks=ALL),
        pytest.param("0.6.0", (), {"procedure": "in-place"}, id="0.6.0 in place", marks=ALL),
        pytest.param("0.7.0", (), {"procedure": "in-place"}, id="0.7.0 in place", marks=ALL),
        pytest.param("0.8.0", (), {"procedure": "in-place"}, id="0.8.0 in place", marks=ALL),
        pytest.param("0.9.0", (), {"procedure": "in-place"}, id="0.9.0 in place"),
    ],
)
async def test_new_workers_finish_what_old_ones_began(released, shapes, fields, database, tmp_path):
    """As docs/team/install.md says; one of the old workers is killed as soon as the member is removed."""
    async with running_temporal(tmp_path) as temporal, lab_backend(LabOptions(shapes=shapes)) as backend:
        lab = backend.lab
        environment = {
            "TEMPORAL_ADDRESS": temporal.address,
            "KUBECONFIG": str(lab.kubeconfig),
            "REPLACE_ETCD_FAILURE_PROBE_SECONDS": "3",
            "REPLACE_ETCD_LOG_FORMAT": "json",
            "REPLACE_ETCD_API_LISTEN": "127.0.0.1:0",
            "REPLACE_ETCD_API_TOKENS_FILE": str(tmp_path / "tokens"),
        }

        def program(name, code, role, *module):
            command = (sys.executable, "-m", *module)
            own = {"PYTHONPATH": str(code), "REPLACE_ETCD_AUDIT": database.format(role)}
            return Component(name, command, directory=tmp_path, environment=environment | own)

        old, new = (
            [program(f"{age}-{number}", code, WORKER, "worker") for number in (1, 2)]
            for age, code in (("old", released), ("new", REPOSITORY))
        )
        old_api, new_api = (
            program(f"{age}-api", code, API, "replace_etcd.cli", "api")
            for age, code in (("old", released), ("new", REPOSITORY))
        )
        secret, token = new_token("ann", ["read", "start"])
        add(tmp_path / "tokens", token)
        client = await Client.connect(temporal.address, data_converter=pydantic_data_converter)
        product = ProductHarness(backend, client, temporal, tmp_path)
        migrate(database, released, tmp_path)
        await asyncio.gather(*(each.start() for each in (*old, old_api)))
        try:
            await product.destroy()
            async with httpx.AsyncClient(headers={"Authorization": f"Bearer {secret}"}) as http:
                routes = f"{await url_of(old_api)}/v1/replacements"
                begun = (await http.post(routes, json={"user_cluster": NAMESPACE, **fields})).json()
                run = client.get_workflow_handle(
                    begun["workflow_id"], run_id=begun["id"], result_type=ReplacementResult
                )
                await until(lambda: is_removed(product, run), within=WITHIN)
                await old[0].kill()
                migrate(database, REPOSITORY, tmp_path)
                await asyncio.gather(*(each.start() for each in new))
                await old[1].stop(grace=30)
                await new_api.start()
                replaced(await product.result(run), await product.judgement())
                for api in (old_api, new_api):
                    (listed,) = (await http.get(f"{await url_of(api)}/v1/replacements")).json()["items"]
                    assert (listed["run_id"], listed["outcome"]) == (begun["id"], "replaced")
        finally:
            await asyncio.gather(*(running.stop() for running in (*old, old_api, *new, new_api)))
    store = AuditStore.open(database.format(WORKER))
    assert store.verify().problems == []
    store.close()


async def is_removed(product, run):
    return any(step.name == "remove_member" for step in (await product.progress(run)).steps)
