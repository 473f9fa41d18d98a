"""A reader of docs/team/gke-on-prem.md follows its links and types its commands, with only the addresses changed.

Temporal requires a client certificate, and the audit is in PostgreSQL. The lab has no storage for the workers' claim,
so their Pods stay Pending. A process with their settings and their service account stands in.
"""

import shutil
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from lab.binaries import control_plane_folder
from lab.options import LabOptions
from tests.support.audit import postgres
from tests.support.backends.lab import lab_backend
from tests.support.clients.admin_shell import AdminShell, commands_of, settings_of
from tests.support.clients.local_mode import person
from tests.support.product import nothing_lost, running_product
from tests.support.repository.documents import CODE_BLOCK, ROOT, page, section
from tests.support.rights.worker_account import Identity
from tests.support.temporal.guarded_temporal import certificates, guarded
from tests.support.waiting import until

pytestmark = [
    pytest.mark.tier("all"),
    pytest.mark.needs("namespaces", "kubernetes", "kubectl", "helm", "postgresql"),
    pytest.mark.timeout(900),
]
INSTALL, CONNECT, DRILL, START, AUDIT = CODE_BLOCK.findall(page("team/gke-on-prem"))
PASSWORD = "unguessable"
FILES = {"CLIENT_CERT": "tls.crt", "CLIENT_KEY": "tls.key", "SERVER_CA_CERT": "ca.crt"}
SECOND_USER_CLUSTER = """
for name in user-cluster-2 user-cluster-2-gke-onprem-mgmt; do
  kubectl create namespace $name --dry-run=client --output yaml | kubectl apply -f -
done
"""


def preparation():
    """Return the commands of the sections that the page links to, and those that the sections leave to the reader."""
    (namespace,) = CODE_BLOCK.findall(section(page("team/temporal"), "Connect to Temporal"))
    (database,) = CODE_BLOCK.findall(section(page("team/audit"), "PostgreSQL"))
    roles, variable, migrate = database.partition("REPLACE_ETCD_AUDIT=")
    passwords = "psql -c 'CREATE ROLE auditor LOGIN'"
    for role in ("replace_etcd_owner", "replace_etcd_worker", "auditor"):
        passwords += f" -c \"ALTER ROLE {role} PASSWORD '{PASSWORD}'\""
    migrate = f"{variable}{migrate.replace('HOST', 'postgres.example').strip()} --reader auditor"
    storage, _ = commands_of("Helm with an audit and snapshots")
    secret, values = commands_of("Helm with mTLS")
    return "\n".join(
        [namespace, roles, passwords, migrate, storage, secret, f"cat >mtls.yaml <<END\n{values}END"]
    )


@pytest.fixture
def database():
    with postgres.with_password(PASSWORD) as url:
        yield urlsplit(url)


async def test_the_page_leads_from_the_installation_to_the_audit_of_a_replacement(database, tmp_path):
    tls, _ = certificates(tmp_path)
    options = LabOptions(kubernetes="real", audit_log=tmp_path / "audit.log")
    async with (
        running_product(lab_backend(options), tmp_path) as product,
        guarded(product.temporal.address, tls) as temporal,
        person(tmp_path, product.lab.kubeconfig, program=["bash", "-euo", "pipefail", "-c"]) as ann,
    ):
        shutil.copytree(ROOT / "deploy", ann.home / "deploy")
        for name, documented in FILES.items():
            shutil.copy(tmp_path / name, ann.home / documented)
        helm = Path(shutil.which("helm")).parent
        programs = (Path(sys.executable).parent, control_plane_folder(), postgres.binaries(), helm)
        ann.environment |= {
            "PATH": ":".join(map(str, [*programs, ann.environment["PATH"]])),
            "PGHOST": database.hostname,
            "PGPORT": str(database.port),
            "PGUSER": database.username,
            "PGDATABASE": "postgres",
            "PGPASSWORD": PASSWORD,
            "WORKER_PASSWORD": PASSWORD,
        }

        def typed(commands):
            script = f"{CONNECT}{commands}".replace("temporal.example:7233", temporal)
            return script.replace("postgres.example", f"{database.hostname}:{database.port}")

        await ann.runs(typed(f"{SECOND_USER_CLUSTER}{preparation()}\n{INSTALL}"))

        account = Identity(product.lab, tmp_path, product.kube)
        await account.write_kubeconfig()
        snapshots = tmp_path / "snapshots"
        snapshots.mkdir()
        settings = settings_of_workers(AdminShell(tmp_path, product.lab.kubeconfig), ann.home, snapshots)
        async with product.with_worker(**settings, KUBECONFIG=str(account.kubeconfig)):

            async def is_ready():
                log = product.worker.log.read_text()
                assert "worker cannot start" not in log, log
                return "worker ready" in log

            await until(is_ready)
            await ann.runs(typed(DRILL))
            assert list(snapshots.rglob("*.db")) == []

            await product.destroy()
            start = await ann.begins(typed(START), terminal=True)
            await start.answers("Carry out this plan? [y/N]", "y")
            await start.ends(0)
            nothing_lost(await product.judgement())
            (snapshot,) = snapshots.rglob("*.db")

            shown = (await ann.runs(typed(AUDIT), COLUMNS="1000")).text
            assert "kube-etcd-1 of user-cluster-1: replaced, INC-77, requested by ann" in shown
            assert snapshot.name in shown
            assert snapshot.name in (ann.home / "INC-77.html").read_text()


def settings_of_workers(shell, files, snapshots):
    """Return the variables of the installed Pods, with folders of this machine in place of their mounts."""
    (deployment,) = shell.get("deployments", "-n replace-etcd")
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    assert {"/files", "/snapshots"} <= {mount["mountPath"] for mount in container["volumeMounts"]}
    settings = settings_of(container, shell.get("configmaps,secrets", "-n replace-etcd"))
    return {
        name: value.replace("/files", str(files)).replace("/snapshots", str(snapshots))
        for name, value in settings.items()
    }
