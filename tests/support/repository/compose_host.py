"""Runs services of `docker-compose.yml` without an engine: with their users, variables and entry points.

All services share one network namespace, whose address `CONTAINER` stands for the address of a container. Caddy is the
pinned release. Temporal's development server stands in for the programs of Temporal's images, and listens where those
programs would.
"""

import asyncio
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from lab.binaries import DEFAULT_PATH, system_program, temporal_program
from lab.processes import die_with_parent
from lab.temporal_server import VERSION_CHECK
from replace_etcd.runtime.programs import Program, installed
from tests.support.repository.compose import SERVICES, environment_of, expanded
from tests.support.repository.documents import ROOT
from tests.support.waiting import until

OWNER, API_OWNER, STRANGER = 1001, 1002, 1003
CONTAINER = "192.0.2.1"
LISTENING = "0A"
LOOPBACK = "0100007F"

DEV_SERVER = f"temporal server start-dev --log-level error --dynamic-config-value {VERSION_CHECK}=false"
IMAGES = {
    "temporal": f"""exec {DEV_SERVER} --headless --ip "$BIND_ON_IP" \
        --port "${{FRONTEND_GRPC_PORT:-7233}}" --http-port "${{FRONTEND_HTTP_PORT:-7243}}" """,
    # Without `host` in its configuration, the Web UI listens on every address.
    "ui-server": f"""[ "${{1:-}}" != --root ] || host=$(sed -n 's/^host: //p' "$2/$4/base.yaml")
        exec {DEV_SERVER} --port 27233 --ui-ip "${{host:-0.0.0.0}}" --ui-port "${{TEMPORAL_UI_PORT:-8080}}" """,
}
DEFAULT_COMMANDS = {"temporal": ["/etc/temporal/entrypoint.sh"], "temporal-ui": ["./ui-server"]}


@dataclass
class Host:
    """A machine with a checkout, whose owner has run `create-env.sh`."""

    folder: Path
    pid: int
    """The process that holds the namespaces."""
    printed: str = ""

    @property
    def checkout(self) -> Path:
        return self.folder / "ann's checkout"

    @property
    def variables(self) -> dict[str, str]:
        """The variables of `.env`."""
        return dict(re.findall(r"^(\w+)=(.*)$", (self.checkout / ".env").read_text(), re.MULTILINE))

    def lines_for(self, client: str) -> str:
        """Return the lines that `create-env.sh` has printed for a client."""
        found = re.search(rf"^For .*{re.escape(client)}.*:\n((?:  .*\n)+)", self.printed, re.MULTILINE)
        assert found, self.printed
        return found[1]

    def run(self, user: int, script: str) -> subprocess.CompletedProcess[str]:
        """Run a shell script as a user of the host."""
        command = self._entering(user, {}, "sh", "-ec", script)
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=150)

    def as_service(self, name: str, *command: str) -> list[str]:
        """Return the command line that runs a command as a service does; by default the service's own."""
        service, variables = SERVICES[name], self.variables
        user = expanded(service.get("user", "1000"), variables).partition(":")[0]
        environment = {key: expanded(value, variables) for key, value in environment_of(name).items()}
        words = command or service.get("entrypoint") or DEFAULT_COMMANDS[name]
        mounted = {key: self.mounted(value) for key, value in environment.items()}
        return self._entering(int(user), mounted, *map(self.mounted, words))

    def mounted(self, text: str) -> str:
        """Replace the paths of a container with those of this host."""
        paths = r"(?<![\w/])/(setup|originals|credentials|etc/temporal)\b"
        return re.sub(paths, rf"{self.folder}/\1", text)

    def ports(self, *, with_loopback: bool = False) -> set[int]:
        """Return the TCP ports that listen beyond the loopback."""
        tables = (Path(f"/proc/{self.pid}/net", name) for name in ("tcp", "tcp6"))
        rows = [line.split() for table in tables if table.exists() for line in table.read_text().splitlines()]
        addresses = [row[1].split(":") for row in rows if row[3] == LISTENING]
        return {int(port, 16) for address, port in addresses if with_loopback or address != LOOPBACK}

    def _entering(self, user: int, environment: dict[str, str], *command: str) -> list[str]:
        namespaces = f"/proc/{self.pid}/ns"
        home = str(self.folder / f"home-{user}")
        usual = {"PATH": f"{self.folder}/bin:{DEFAULT_PATH}", "HOME": home, "TMPDIR": home, "USER": str(user)}
        return [
            *("nsenter", f"--net={namespaces}/net", f"--mount={namespaces}/mnt"),
            *(f"--pid={namespaces}/pid_for_children", "setpriv", f"--reuid={user}", f"--regid={user}"),
            *("--clear-groups", "env", "--ignore-environment", f"--chdir={self.folder}"),
            *(f"{key}={value}" for key, value in (usual | environment).items()),
            *command,
        ]


@contextmanager
def running_compose() -> Iterator[Host]:
    """Install as the manual says, and run Temporal and its Web UI."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # other users cannot enter pytest's
        _unpack_images(folder)
        host = Host(folder, _hold_namespaces(stack, folder))
        _create_env(host)
        subprocess.run(host.as_service("setup"), check=True, umask=0o077)
        for file in (folder / "setup").glob("*.caddyfile"):
            file.write_text(host.mounted(file.read_text()))
        for name in DEFAULT_COMMANDS:
            _start(stack, host.as_service(name))
        subprocess.run(host.as_service("temporal-namespace"), check=True)
        ports = {7243, 8080, int(environment_of("temporal-ui").get("TEMPORAL_UI_PORT", 8080))}

        async def is_listening() -> bool:
            return ports <= host.ports(with_loopback=True)

        asyncio.run(until(is_listening))
        yield host


def _start(stack: ExitStack, command: list[str], stdout: int | None = None) -> subprocess.Popen[bytes]:
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, preexec_fn=die_with_parent)  # noqa: PLW1509
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def _hold_namespaces(stack: ExitStack, folder: Path) -> int:
    """Start the process whose end also ends every process of the host."""
    (folder / "hosts").write_text(f"127.0.0.1 localhost\n{CONTAINER} temporal\n")
    ip = system_program("ip")
    network = f"{ip} link set lo up && {ip} address add {CONTAINER} dev lo"
    prepare = f"{network} && mount --bind {folder}/hosts /etc/hosts"
    unshare = ["unshare", "--net", "--mount", "--pid", "--kill-child"]
    holder = _start(
        stack, [*unshare, "sh", "-c", f"{prepare} && echo && exec sleep infinity"], subprocess.PIPE
    )
    assert holder.stdout
    assert holder.stdout.readline()
    return holder.pid


def _unpack_images(folder: Path) -> None:
    for name in ("bin", "setup", "config", "etc/temporal"):
        (folder / name).mkdir(parents=True)
    shutil.copy(installed(Program.CADDY) / "caddy", folder / "bin")
    shutil.copy(temporal_program(), folder / "bin")
    (folder / "bin/docker").write_text("#!/bin/sh\nexit 1\n")  # create-env.sh is to ask no real engine
    (folder / "etc/temporal/entrypoint.sh").write_text(f"#!/bin/sh\n{IMAGES['temporal']}")
    (folder / "ui-server").write_text(f"#!/bin/sh\n{IMAGES['ui-server']}")
    (folder / "config/docker.yaml").touch()
    subprocess.run(["chmod", "-R", "755", folder], check=True)
    for user in (0, 1000, OWNER, API_OWNER, STRANGER):
        (folder / f"home-{user}").mkdir(mode=0o700)
        os.chown(folder / f"home-{user}", user, user)


def _create_env(host: Host) -> None:
    """Everybody may read the checkout. The API gets another user than the worker."""
    shutil.copytree(ROOT / "deploy/compose", host.checkout / "deploy/compose")
    shutil.copy(ROOT / ".env.example", host.checkout)
    kubeconfig = host.folder / f"home-{OWNER}/admin"
    kubeconfig.write_text("clusters: []")
    subprocess.run(["chmod", "-R", "a+rX", host.checkout, kubeconfig], check=True)
    os.chown(host.checkout, OWNER, OWNER)
    script = f"""cd {shlex.quote(str(host.checkout))}
        sh deploy/compose/create-env.sh {kubeconfig}
        echo API_USER={API_OWNER}:{API_OWNER} >>.env"""
    done = host.run(OWNER, script)
    assert done.returncode == 0, done.stderr
    host.printed = done.stdout
    (host.folder / "originals").symlink_to(host.checkout / "deploy/compose")
    (host.folder / "credentials").symlink_to(host.checkout / "credentials")
