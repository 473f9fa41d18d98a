"""One attempt of the preflight, which decides whether an error leads to a retry or to a refusal, and with which remedy.

Only the functions that observe or try get a `PreflightAttempt`. A check is pure, and must not have its tools.
"""

import re
from dataclasses import dataclass

from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.models.errors import (
    ClusterError,
    Conflict,
    ConnectionLost,
    Forbidden,
    NotSent,
    ReplacementError,
    Unauthenticated,
    Unreachable,
)
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.settings import Settings

TRIES = 8  # about 45 s including the pauses, enough for an API server to restart
READY = kubectl("", "get", "--raw=/readyz")
OF_WEBHOOK = "failed calling webhook"
OF_KUBELET = re.compile("error dialing backend|/containerLogs/")
"""The API server reports a failing webhook or kubelet as its own error, so these two are told by their text."""
BUSY_FOR_EXEC = re.compile(r"exec was refused with (429|5\d\d)")


@dataclass(frozen=True)
class PreflightAttempt:
    """The request, and the tools with which the subjects observe and try."""

    tools: Toolbox
    request: ReplacementRequest
    workflow_id: str = ""
    run_id: str = ""
    may_be_retried: bool = False
    is_drill: bool = False
    """Whether the request's replica is healthy, and is checked as if it had failed."""

    @property
    def may_create_pods(self) -> bool:
        """Whether the trials that need no volume may create their Pods."""
        return self.is_drill or not self.request.dry_run

    @property
    def settings(self) -> Settings:
        """The worker's settings."""
        return self.tools.settings

    @property
    def namespace(self) -> str:
        """The namespace of the user cluster."""
        return self.request.user_cluster

    def raise_if_transient(self, error: Exception) -> None:
        """End this attempt if another one follows, and if the error says nothing about the etcd cluster.

        `is_busy` covers an overloaded API server and this worker's own rate limit. `Conflict` is an object that was
        re-created between two reads, and `Unauthenticated` a credential that may be renewed by the next attempt. The
        other errors are those of a connection, as while the API server restarts.
        """
        temporary = (Conflict, ConnectionLost, NotSent, Unreachable, Unauthenticated)
        if self.may_be_retried and (is_busy(error) or isinstance(error, temporary)):
            raise error

    def refusal_for(self, name: str, error: ReplacementError) -> Check:
        """Return the refusal of a check whose observation has failed. A transient error is raised instead."""
        self.raise_if_transient(error)
        return Check.refuse(name, f"could not be checked: {error}", remedy_for_failed_check(error))


def is_busy(error: Exception) -> bool:
    """Whether the API server is overloaded or restarting, or this worker's own rate limit is reached (status 0)."""
    return isinstance(error, ClusterError) and (error.status in (0, 429) or error.status >= 500)


def remedy_for_failed_check(error: Exception) -> Remedy:
    """Return what a person can do if a check could not be made, by the kind of error."""
    if OF_WEBHOOK in str(error):
        remedy = Remedy.of("bring back the admission webhook that the error names")
    elif OF_KUBELET.search(str(error)):
        remedy = Remedy.of("check the kubelet of the pod's node, and the API server's connection to it")
    elif is_busy(error) or isinstance(error, NotSent) or BUSY_FOR_EXEC.search(str(error)):
        remedy = Remedy.of("wait until the API server accepts requests again", READY)
    elif isinstance(error, Unreachable | ConnectionLost):
        remedy = Remedy.of("check the connection to the API server, such as a VPN or a proxy", READY)
    elif isinstance(error, Forbidden):
        remedy = Remedy.of("ask an administrator of the cluster to allow this request")
    elif isinstance(error, Unauthenticated):
        remedy = Remedy.of("renew the credentials")
    else:
        remedy = Remedy.of("remove the cause that the error names")
    return remedy.then_start_again()
