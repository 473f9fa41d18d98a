"""Errors of Temporal's SDK: which are retried, and their cause, which the SDK prints as nested Rust structures."""

import re

from temporalio.service import RPCStatusCode

TRANSIENT_STATUSES = (
    RPCStatusCode.CANCELLED,  # the SDK's own time limit
    RPCStatusCode.DEADLINE_EXCEEDED,
    RPCStatusCode.RESOURCE_EXHAUSTED,
    RPCStatusCode.UNAVAILABLE,
    RPCStatusCode.UNKNOWN,  # a connection that broke
)
REFUSED = (RPCStatusCode.PERMISSION_DENIED, RPCStatusCode.UNAUTHENTICATED, RPCStatusCode.UNIMPLEMENTED)
_QUOTED = re.compile(r'(?:message|error): "((?:[^"\\]|\\.)+)"')
_RUST = re.compile(r"\w::\w|\w \{ \w+: ")
_CAUSES = {
    "InvalidContentType": "the server does not speak TLS",
    "UnknownIssuer": "the server's certificate is signed by an unknown authority",
    "NotValidForName": "the server's certificate is for another name",
    "Expired": "a certificate has expired",
    "CertificateRequired": "the server requires a client certificate",
    "AlertReceived": "the server has rejected the TLS handshake",
    "InvalidCertificate": "the server's certificate is not valid",
    "PrivateKeyParseError": "the client's key is not a PEM file",
    "CertificateParseError": "a certificate is not a PEM file",
    "FRAME_SIZE_ERROR": "the server does not speak gRPC, or requires TLS",
    "TimedOut": "the connection has timed out",
    "Elapsed": "the connection has timed out",
}
_TRANSPORT = {
    "tcp connect error": "the connection failed",
    "transport error": "the connection was lost",
    "h2 protocol error": "the connection was lost",
    "dns error": "the name was not resolved",
}


def in_words(error: BaseException | str) -> str:
    """The innermost cause that the error names. An answer of Temporal's server is returned unchanged."""
    text = str(error)
    if _RUST.search(text):
        if cause := next((words for name, words in _CAUSES.items() if name in text), None):
            return cause
        text = (_QUOTED.findall(text) or ["tcp connect error"])[-1]
    return next((words for start, words in _TRANSPORT.items() if text.startswith(start)), text)
