"""Builds the connection to the admin cluster, from a kubeconfig or from the service account of the worker's pod."""

from pathlib import Path
from urllib.parse import urlsplit

from replace_etcd.kubernetes.client.configuration import ConfigException, Configuration, Overrides
from replace_etcd.kubernetes.client.connection import Connection
from replace_etcd.kubernetes.client.credentials import Credentials
from replace_etcd.kubernetes.client.identity import service_account, user_of, without_credentials
from replace_etcd.kubernetes.client.kubeconfig import KubeconfigEntry, read_kubeconfig
from replace_etcd.runtime.sessions import SCHEMES


def from_kubeconfig(paths: str, context: str | None, overrides: Overrides) -> Connection:
    """Return the connection for a context. It keeps that context's user even if the current context changes later."""
    kubeconfig = read_kubeconfig(paths, overrides)
    chosen = kubeconfig.context(context)
    cluster = kubeconfig.cluster_of(chosen)
    configuration = _configuration(cluster)
    configuration.context, configuration.read_seconds = chosen.name, overrides.get("request-timeout", 0)
    if not configuration.host.startswith("https:"):
        return Connection(
            configuration, Credentials(without_credentials(kubeconfig.user_of(chosen), cluster))
        )
    return Connection(configuration, Credentials(user_of(paths, chosen, cluster, overrides)))


def from_pod() -> Connection:
    """Return the connection that uses the service account of the worker's pod."""
    from kubernetes.aio import client, config  # noqa: PLC0415 - slow to import, and only a pod needs it

    configuration = client.Configuration()
    try:
        config.load_incluster_config(client_configuration=configuration)
    except config.ConfigException as error:
        raise ConfigException(
            f"no cluster is configured: set KUBECONFIG, create ~/.kube/config, or run in a pod ({error})"
        ) from error
    token = Path(config.incluster_config.SERVICE_TOKEN_FILENAME)
    return Connection(configuration, Credentials(service_account(token)))


def _configuration(cluster: KubeconfigEntry) -> Configuration:
    configuration = Configuration()
    configuration.host = _server(cluster)
    configuration.ca_cert_data = cluster.pem("certificate-authority") or None
    configuration.verify_ssl = not cluster.values.get("insecure-skip-tls-verify")
    configuration.tls_server_name = cluster.text("tls-server-name")
    configuration.proxy = cluster.text("proxy-url") or None
    if configuration.proxy and urlsplit(configuration.proxy).scheme not in SCHEMES:
        raise ConfigException(
            f"{cluster.file}: the proxy-url of cluster {cluster.name} is not an HTTP or SOCKS5 proxy"
            f" ({configuration.proxy}): it has to begin with http://, https:// or socks5://"
        )
    return configuration


def _server(cluster: KubeconfigEntry) -> str:
    """Return the server's URL; like kubectl, assume HTTP if it has no scheme."""
    server = cluster.text("server")
    if not server:
        raise ConfigException(f"{cluster.file}: cluster {cluster.name} has no server")
    scheme, separator, rest = server.partition("://")
    return f"{scheme.lower()}://{rest}" if separator else f"http://{server}"
