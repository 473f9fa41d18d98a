"""A real kube-apiserver as the client of a cluster: its transactions, its leases and its compactions."""

import asyncio
import secrets
from contextlib import asynccontextmanager, suppress

import aiohttp
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from lab.binaries import control_plane_folder
from tests.lab.power_cut.cluster import NO_ANSWER, free_port
from tests.support.waiting import until

OBJECTS = 40


class ApiServer:
    def __init__(self, cluster):
        self._cluster = cluster
        self.port = free_port()
        self.token = secrets.token_hex()

    async def request(self, method, path, body=None):
        """Return the status of the answer; 0 if there is none, as during an election."""
        url = f"https://{self._cluster.address}:{self.port}{path}"
        options = {
            "headers": {"Authorization": f"Bearer {self.token}"},
            "timeout": aiohttp.ClientTimeout(total=10),
        }
        with suppress(*NO_ANSWER):
            async with self._cluster.session.request(method, url, json=body, ssl=False, **options) as answer:
                await answer.read()
                return answer.status
        return 0

    async def write(self, chance, count):
        """Create, replace and delete ConfigMaps, and create Events, whose keys have a lease."""
        for number in range(count):
            name, maps = f"map-{chance.randrange(OBJECTS)}", "/api/v1/namespaces/default/configmaps"
            config_map = {
                "metadata": {"name": name},
                "data": {"value": str(number) * chance.choice([1, 500])},
            }
            about = {"kind": "ConfigMap", "namespace": "default", "name": name}
            event = {"metadata": {"generateName": "event-"}, "involvedObject": about}
            requests = [
                ("POST", maps, config_map),
                ("PUT", f"{maps}/{name}", config_map),
                ("DELETE", f"{maps}/{name}"),
                ("POST", "/api/v1/namespaces/default/events", event),
            ]
            status = await self.request(*chance.choices(requests, [3, 4, 1, 1])[0])
            assert status not in (400, 401, 403, 422), status


@asynccontextmanager
async def api_server_on(cluster):
    server, folder = ApiServer(cluster), cluster.directory / "api-server"
    folder.mkdir()
    key = ec.generate_private_key(ec.SECP256R1()).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    (folder / "accounts.key").write_bytes(key)
    (folder / "tokens.csv").write_text(f"{server.token},admin,admin,system:masters\n")
    flags = {
        "etcd-servers": ",".join(cluster.clients),
        "etcd-compaction-interval": "3s",
        "bind-address": cluster.address,
        "advertise-address": cluster.address,
        "secure-port": server.port,
        "endpoint-reconciler-type": "none",
        "cert-dir": folder,
        "token-auth-file": folder / "tokens.csv",
        "authorization-mode": "RBAC",
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": folder / "accounts.key",
        "service-account-signing-key-file": folder / "accounts.key",
        "service-cluster-ip-range": "10.96.0.0/24",
    }
    with (folder / "output.log").open("wb") as output:
        process = await asyncio.create_subprocess_exec(
            control_plane_folder() / "kube-apiserver",
            *(f"--{name}={value}" for name, value in flags.items()),
            stdout=output,
            stderr=output,
        )

    async def is_ready():
        assert process.returncode is None, (folder / "output.log").read_text()[-2000:]
        return (
            await server.request("GET", "/readyz")
            == await server.request("GET", "/api/v1/namespaces/default")
            == 200
        )

    try:
        await until(is_ready, within=300)
        yield server
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
