"""The fixtures that the tests of the command line use."""

from tests.support.clients.terminal import client, script, terminal, user_cluster

__all__ = ["client", "script", "terminal", "user_cluster"]
