"""Why there is no connection to a server, in the words of the one who refuses it, and what mends it.

aiohttp's own texts show its objects (`ssl:<ssl.SSLContext object at ...>`), and do not tell a proxy from the server.
"""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager

import aiohttp

# What the check of a certificate says, and what mends it; the first that fits.
WAYS_OUT = (
    ("not valid for", "set tls-server-name in the kubeconfig to a name that the certificate has"),
    ("expired", "renew it on the server"),
    ("issuer", "set certificate-authority in the kubeconfig to the authority that has signed it"),
    ("self-signed", "set certificate-authority in the kubeconfig to the authority that has signed it"),
    ("", "kubectl --context CONTEXT version says whether the kubeconfig fits the server"),
)
AROUND = "let it pass CONNECT to the API server, or go around it: by NO_PROXY, or without proxy-url in the kubeconfig"


class NoConnection(aiohttp.ClientConnectionError):
    """Nothing was sent; the text says why."""


@contextmanager
def in_words() -> Iterator[None]:
    """Raise `NoConnection` for every way in which aiohttp says that there is none."""
    try:
        yield
    except aiohttp.ClientHttpProxyError as error:
        proxy = error.request_info.real_url.origin()  # without the password
        raise NoConnection(
            f"the proxy {proxy} refuses the connection with {error.status} {error.message}; {AROUND}"
        ) from error
    except aiohttp.ClientConnectorCertificateError as error:
        raise NoConnection(_of_certificate(error)) from error
    except aiohttp.ClientConnectorError as error:
        who = "the proxy " if isinstance(error, aiohttp.ClientProxyConnectionError) else ""
        cause = error.os_error
        refused = isinstance(cause, ConnectionRefusedError)  # whose text is asyncio's own
        why = "connection refused" if refused else cause.strerror or str(cause)
        raise NoConnection(f"cannot connect to {who}{error.host}:{error.port}: {why}") from error


def _of_certificate(error: aiohttp.ClientConnectorCertificateError) -> str:
    cause = error.certificate_error
    why = cause.verify_message if isinstance(cause, ssl.SSLCertVerificationError) else str(cause)
    way_out = next(mends for said, mends in WAYS_OUT if said in why)
    return f"the certificate of {error.host}:{error.port} cannot be verified: {why.rstrip('.')}; {way_out}"
