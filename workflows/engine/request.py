"""What the engine reads of a workflow's input, whatever the kind of the run."""

from typing import Any, Protocol


class Request(Protocol):
    """The input of a run that is audited."""

    @property
    def reason(self) -> str | None:
        """Why the run was requested."""

    @property
    def incident(self) -> str | None:
        """The incident that the run belongs to."""

    @property
    def requested_by(self) -> str | None:
        """Who has started the run."""

    @property
    def dry_run(self) -> bool:
        """Whether the run ends with its plan."""

    def model_dump(self, *, mode: str, exclude_unset: bool) -> dict[str, Any]:
        """Return the fields."""


class EtcdRequest(Request, Protocol):
    """The input of a run that changes one etcd."""

    @property
    def user_cluster(self) -> str:
        """The namespace of the etcd pods."""

    @property
    def failed_replica(self) -> str | None:
        """The replica that the request names, if any."""
