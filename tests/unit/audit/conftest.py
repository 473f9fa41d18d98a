"""The fixtures of this folder."""

from tests.support.audit.audit_store import a_run, server, store, url

__all__ = ["a_run", "server", "store", "url"]
