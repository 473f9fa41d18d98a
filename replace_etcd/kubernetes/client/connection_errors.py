"""Explains why a connection failed: who refused it, the original error text, and the remedy.

aiohttp's own messages print its objects (`ssl:<ssl.SSLContext object at ...>`), and do not distinguish a proxy from the
server.
"""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager

import aiohttp

# A fragment of the certificate verification error, and its remedy; the first match is used.
CERTIFICATE_REMEDIES = (
    ("not valid for", "set tls-server-name in the kubeconfig to a name that the certificate has"),
    ("expired", "renew it on the server"),
    ("issuer", "set certificate-authority in the kubeconfig to the authority that has signed it"),
    ("self-signed", "set certificate-authority in the kubeconfig to the authority that has signed it"),
    ("", "kubectl --context CONTEXT version shows whether the kubeconfig fits the server"),
)
PROXY_REMEDY = (
    "allow CONNECT to the API server, or bypass the proxy: set NO_PROXY, or remove the kubeconfig's proxy-url"
)


class NoConnection(aiohttp.ClientConnectionError):
    """The connection could not be established, so nothing was sent; the message gives the cause."""


@contextmanager
def explain_connection_errors() -> Iterator[None]:
    """Convert each of aiohttp's errors for a failed connection attempt to `NoConnection`."""
    try:
        yield
    except aiohttp.ClientHttpProxyError as error:
        proxy = error.request_info.real_url.origin()  # without the password
        raise NoConnection(
            f"the proxy {proxy} refuses the connection with {error.status} {error.message}; {PROXY_REMEDY}"
        ) from error
    except aiohttp.ClientConnectorCertificateError as error:
        raise NoConnection(_certificate_problem(error)) from error
    except aiohttp.ClientConnectorError as error:
        who = "the proxy " if isinstance(error, aiohttp.ClientProxyConnectionError) else ""
        cause = error.os_error
        refused = isinstance(cause, ConnectionRefusedError)  # asyncio replaces this error's text
        why = "connection refused" if refused else cause.strerror or str(cause)
        raise NoConnection(f"cannot connect to {who}{error.host}:{error.port}: {why}") from error


def _certificate_problem(error: aiohttp.ClientConnectorCertificateError) -> str:
    cause = error.certificate_error
    why = cause.verify_message if isinstance(cause, ssl.SSLCertVerificationError) else str(cause)
    remedy = next(advice for fragment, advice in CERTIFICATE_REMEDIES if fragment in why)
    return f"the certificate of {error.host}:{error.port} cannot be verified: {why.rstrip('.')}; {remedy}"
