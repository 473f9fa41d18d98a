"""The fixtures of this folder."""

from tests.support.clients.api import api, apis
from tests.support.clients.terminal import client, script, user_cluster

__all__ = ["api", "apis", "client", "script", "user_cluster"]
