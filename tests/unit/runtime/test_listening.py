"""The addresses of the manifests serve a pod of either IP family. Each case has an isolated network."""

import asyncio
import errno
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from replace_etcd.api.settings import ApiSettings
from replace_etcd.runtime import listening
from replace_etcd.shared_worker.monitoring.gauges import serve_metrics
from replace_etcd.shared_worker.monitoring.probe import WorkerProbe

MANIFESTS = Path(__file__).parents[3] / "deploy/kubernetes"
NETWORKS = {
    "dual stack": ("true", ["127.0.0.1", "::1"]),
    "only IPv6": ("ip address del 127.0.0.1/8 dev lo", ["::1"]),
    "only IPv4": ("echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6", ["127.0.0.1"]),
}


@pytest.mark.tier("ci")
@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("network", NETWORKS)
def test_probes_metrics_and_api_are_reached(network):
    setup, hosts = NETWORKS[network]
    script = f'ip link set lo up && {setup} && exec "$@"'
    isolated = ["unshare", "--user", "--map-root-user", "--net", "sh", "-c", script, "sh"]
    subprocess.run([*isolated, sys.executable, "-P", __file__, *hosts], check=True, timeout=120)


def test_kernel_without_ipv6_gets_ipv4(monkeypatch):
    def refuse(*_):
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

    monkeypatch.setattr(socket, "socket", refuse)
    assert listening.hosts_of("::") == [listening.ANY_IPV4]
    assert listening.for_one_socket("[::]:9090") == "0.0.0.0:9090"
    assert listening.for_one_socket("[::1]:9090") == "[::1]:9090"


def variables_of(file):
    objects = yaml.safe_load_all((MANIFESTS / file).read_text())
    (deployment,) = [found for found in objects if found["kind"] == "Deployment"]
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    return {variable["name"]: variable["value"] for variable in container["env"]}


async def serve_and_connect(hosts):
    worker = variables_of("worker.yaml")
    _runtime = serve_metrics(worker["REPLACE_ETCD_METRICS_ADDRESS"])
    async with WorkerProbe({}).serving(worker["REPLACE_ETCD_PROBE_ADDRESS"]):
        for host in hosts:
            for port in (8080, 9090):
                socket.create_connection((host, port)).close()

    api = ApiSettings(listen=variables_of("api/api.yaml")["REPLACE_ETCD_API_LISTEN"], behind_proxy=True)
    listeners = {listener.family: listener for listener in listening.listen(api.host, api.port)}
    for host in hosts:
        with socket.create_connection((host, api.port)) as client:
            _, (peer, *_) = listeners[client.family].accept()
            assert peer == host, "a trusted proxy is known by this address"


if __name__ == "__main__":
    asyncio.run(serve_and_connect(sys.argv[1:]))
