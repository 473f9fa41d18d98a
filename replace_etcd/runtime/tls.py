"""TLS contexts that accept the certificates which kubectl and other Go programs accept.

By default, Python refuses an authority without a key usage or a key identifier, as `openssl req -x509` makes one.
Go also trusts an intermediate authority without its root.
"""

import ssl


def client_context(*, cafile: str | None = None, cadata: str | bytes | None = None) -> ssl.SSLContext:
    """Return a context that trusts only the given authorities, or those of the system if none is given."""
    return verifying_like_go(ssl.create_default_context(cafile=cafile, cadata=cadata))


def verifying_like_go(context: ssl.SSLContext) -> ssl.SSLContext:
    """Set the flags of the context, and return it. The chain, the dates and the host name are still verified."""
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
