"""Where the API server is and how it is verified, and the error for a configuration that cannot be used.

The official client has classes of these names, but importing that client would delay every command.
"""

from dataclasses import dataclass


class ConfigException(Exception):
    """The kubeconfig or the credentials cannot be used; the message says why, in one sentence."""


@dataclass
class Configuration:
    """The address of an API server, its certificate authority, and the proxy in front of it."""

    host: str = ""
    ssl_ca_cert: str | None = None
    """The path of the certificate authority's file."""
    ca_cert_data: str | None = None
    verify_ssl: bool = True
    tls_server_name: str | None = None
    proxy: str | None = None
    context: str = ""
    """The name of the kubeconfig's context; empty in a Pod."""
