"""Finds the admin cluster: by the kubeconfig and its context, or as the pod in which the worker runs."""

from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from kubernetes.aio import config as kubernetes_config
from kubernetes.aio.client import Configuration
from kubernetes.aio.config import ConfigException
from kubernetes.aio.config.incluster_config import SERVICE_TOKEN_FILENAME

from replace_etcd.kubernetes.client.connection import Connection
from replace_etcd.kubernetes.client.credentials import Credentials
from replace_etcd.kubernetes.client.identity import service_account, user_of
from replace_etcd.kubernetes.client.kubeconfig import Entry, read_kubeconfig
from replace_etcd.kubernetes.client.sessions import SCHEMES


def from_kubeconfig(paths: str, context: str | None) -> Connection:
    """Return the connection of a context; its user stays the same, whatever context becomes the current one."""
    found = read_kubeconfig(paths)
    chosen = found.context(context)
    cluster = found.cluster_of(chosen)
    return Connection(_configuration(cluster), Credentials(user_of(paths, chosen.text("user"), cluster)))


def from_pod() -> Connection:
    """Return the connection of the pod's service account."""
    configuration = Configuration()
    try:
        kubernetes_config.load_incluster_config(client_configuration=configuration)
    except ConfigException as error:
        raise ConfigException(
            f"no admin cluster is configured: set KUBECONFIG, or run the worker in a pod ({error})"
        ) from error
    return Connection(configuration, Credentials(service_account(Path(SERVICE_TOKEN_FILENAME))))


def _configuration(cluster: Entry) -> Any:
    configuration = Configuration()
    configuration.host = _server(cluster)
    configuration.ca_cert_data = cluster.pem("certificate-authority") or None
    configuration.verify_ssl = not cluster.values.get("insecure-skip-tls-verify")
    configuration.tls_server_name = cluster.text("tls-server-name")
    configuration.proxy = cluster.text("proxy-url") or None
    if configuration.proxy and urlsplit(configuration.proxy).scheme not in SCHEMES:
        raise ConfigException(
            f"{cluster.file}: the proxy-url of cluster {cluster.name} is no HTTP or SOCKS5 proxy"
            f" ({configuration.proxy}): it has to begin with http://, https:// or socks5://"
        )
    return configuration


def _server(cluster: Entry) -> str:
    """Return the server's URL; without a scheme it is HTTP, as for kubectl."""
    server = cluster.text("server")
    if not server:
        raise ConfigException(f"{cluster.file}: cluster {cluster.name} has no server")
    return server if "://" in server else f"http://{server}"
