"""One attempt of the preflight, which decides whether an error leads to a retry or to a refusal.

Only stages and trials get a `PreflightAttempt`. Checks are pure functions, and must not have its tools.
"""

from dataclasses import dataclass

from replace_etcd.models.errors import (
    Conflict,
    ConnectionLost,
    NotSent,
    ReplacementError,
    Unauthenticated,
    Unreachable,
)
from replace_etcd.models.plan import Check
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.preflight.failed_check import is_busy, remedy_for_failed_check
from replace_etcd.settings import Settings
from replace_etcd.steps.toolbox import Toolbox

TRIES = 8  # about 45 s including the pauses, enough for an API server to restart


@dataclass(frozen=True)
class PreflightAttempt:
    """The request, and the tools with which the stages observe and the trials act."""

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
