"""Finds out under which user name the API server knows this client, as `kubectl auth whoami` does."""

import asyncio
from contextlib import suppress

from replace_etcd.kubernetes.client.api_server import ApiServer
from replace_etcd.kubernetes.client.configuration import ConfigException
from replace_etcd.kubernetes.client.connection import Connection
from replace_etcd.kubernetes.client.credentials import Credential, claims_of
from replace_etcd.models.errors import ClusterError, ReplacementError
from replace_etcd.runtime.certificates import common_name

VERSIONS = ("v1", "v1beta1")
"""The API versions of SelfSubjectReview: v1 since Kubernetes 1.28, and v1beta1 since 1.27."""
SECONDS = 3.0
LONGEST = 253
NOT_OFFERED = (403, 404)
UNKNOWN = "not known, because the API server does not say"


class OwnUser:
    """The client's user name, asked once for each credential. It never raises: no step may fail for the audit."""

    def __init__(self, connection: Connection, server: ApiServer) -> None:
        self._connection = connection
        self._server = server
        self._known: tuple[Credential, str] | None = None

    async def name(self) -> str:
        """Return the API server's name for the user; without an answer, the name that the credential itself has."""
        credential = Credential()
        with suppress(ReplacementError, ConfigException, TimeoutError):
            async with asyncio.timeout(SECONDS):
                credential = await self._connection.prepare()
                if self._known is None or self._known[0] != credential:
                    self._known = credential, await self._review() or _name_in(credential)
                return self._known[1][:LONGEST]
        return _name_in(credential)[:LONGEST]

    async def _review(self) -> str:
        for version in VERSIONS:
            review = {"apiVersion": f"authentication.k8s.io/{version}", "kind": "SelfSubjectReview"}
            try:
                answer = await self._server.request(
                    "POST", f"/apis/{review['apiVersion']}/selfsubjectreviews", body=review
                )
            except ClusterError as error:
                if error.status not in NOT_OFFERED:
                    raise
            else:
                return str(answer.get("status", {}).get("userInfo", {}).get("username", ""))
        return ""


def _name_in(credential: Credential) -> str:
    """Guess the name from the credential. The API server may add a prefix, or use another claim of the token."""
    headers = dict(credential.headers)
    if impersonated := headers.get("Impersonate-User"):
        return impersonated
    if credential.certificate:
        return f"{common_name(credential.certificate)} (the name in its client certificate)"
    subject = claims_of(headers.get("Authorization", "")).get("sub")
    return f"{subject} (the subject of its token)" if subject else UNKNOWN
