"""The fixtures of this folder."""

from tests.support.terminal import client, script, terminal, user_cluster

__all__ = ["client", "script", "terminal", "user_cluster"]
