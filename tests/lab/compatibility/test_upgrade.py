"""Programs of the release and of this code side by side: workers with real etcd, and the audit's database."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import closing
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
from replace_etcd.models.phase import Phase
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import ReplacementResult
from tests.support.audit import postgres
from tests.support.audit.audit_histories import write_history
from tests.support.backends.lab import lab_backend
from tests.support.clients.api_process import url_of
from tests.support.clients.inputs import SERIALISERS, examples
from tests.support.doubles.records import record
from tests.support.product import NAMESPACE, ProductHarness, replaced
from tests.support.releases.classes import importable_in
from tests.support.releases.kept import RELEASES, SURFACE, unpack
from tests.support.scripted.scripted_recovery import asked, recovery_record, script_recovery
from tests.support.scripted_worker import script, scripted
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

__all__ = ["script", "scripted"]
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


@pytest.mark.parametrize("release", ["0.1.0", "0.2.0", "0.3.0"])
def test_the_surface_has_every_function_and_constant_that_was_public(release, source):
    assert json.loads((SURFACE / release / "imports.json").read_text()) == importable_in(source)


def read_with(source, url, **data):
    """Let the release run these commands of the audit, and validate these documents; see `released_reader.py`."""
    ended = subprocess.run(
        [sys.executable, REPOSITORY / "tests/support/releases/released_reader.py"],
        input=json.dumps(data),
        env={**os.environ, "PYTHONPATH": str(source), "REPLACE_ETCD_AUDIT": url},
        cwd=source.parent,
        capture_output=True,
        text=True,
        check=False,
        timeout=WITHIN,
    )
    assert ended.returncode == 0, ended.stderr
    found = json.loads(ended.stdout)
    assert Path(found.pop("package")).is_relative_to(source)
    return found


@pytest.mark.parametrize("release", RELEASES[-1:])
def test_a_worker_of_the_release_takes_a_request_in_the_same_sense(release, source):
    """A request that uses a later field is refused, so each example sets only fields of the release."""
    members = json.loads((SURFACE / release / "classes.json").read_text())
    known = set(members["replace_etcd.models.request.ReplacementRequest"].split())
    requests = [each for each in examples(ReplacementRequest) if each.model_fields_set <= known]
    sent = [SERIALISERS["pydantic's converter"](each) for each in requests]
    found = read_with(source, "", commands=[], requests=sent)
    assert found["requests"] == [[each.wanted_procedure, each.drain] for each in requests]


async def recovered(scripted):
    script_recovery(scripted.script)
    run = await scripted.client.start_workflow(
        "RecoverEtcd", {"user_cluster": NAMESPACE}, id=f"recover-etcd.{NAMESPACE}", task_queue=scripted.queue
    )
    progress = await asked(run, "approval")
    await run.execute_update("approve", {"approver": "ann", "confirm": "kube-etcd"})
    return progress, await asyncio.wait_for(run.result(), WITHIN)


@pytest.mark.parametrize(
    "release", [*(pytest.param(each, marks=ALL) for each in RELEASES[:-1]), RELEASES[-1]]
)
async def test_the_release_reads_what_this_code_writes(release, source, scripted, tmp_path):
    """The release begins the audit. As the changelog says, readers before 0.3.0 fail from the first recovery on."""
    url, events = f"sqlite:///{tmp_path / 'audit.db'}", scripted.script.events
    read_with(source, url, commands=[f"import {write_history('abandoned', tmp_path)}"])
    results = [(await asyncio.wait_for(scripted.run(), WITHIN)).model_dump(mode="json")]
    replacement = events[0].run_id
    commands = ["list --json", "export --format csv", f"show {replacement} --json", "verify --json"]
    with closing(AuditStore.open(url)) as store:
        store.append(events)
        before = read_with(source, url, commands=commands, results=results, records=[record().to_data()])
        assert before["errors"] == {}
        listed, steps = json.loads(before["printed"][commands[0]]), json.loads(before["printed"][commands[2]])
        assert [run["outcome"] for run in listed["items"]] == [run.outcome for run in store.list().items]
        assert len(listed["items"]) == 2
        assert [step["name"] for step in steps["steps"]] == [
            step.name for step in store.show(replacement).steps
        ]

        progress, result = await recovered(scripted)
        store.append(events)
        commands.append(f"show {events[-1].run_id} --json")
        documents = {"results": [result], "progress": [progress.model_dump(mode="json")]}
        after = read_with(
            source, url, commands=commands, records=[recovery_record(Phase.SWITCHING).to_data()], **documents
        )
        assert json.loads(after["printed"]["verify --json"])["head"] == store.verify().head
    if release in ("0.1.0", "0.2.0"):
        failed = {command: error for command, error in after["errors"].items() if command in commands}
        assert [*failed] == [*commands[:2], commands[-1]]
        assert all("input_value='recovered'" in error for error in failed.values())
    else:
        assert after["errors"] == {}
        assert "recovered" in after["printed"]["export --format csv"]
