"""A failure as a value, from the code that raises it to the medium that shows it."""

from replace_etcd.models import Message
from replace_etcd.models.way_out import WayOut


class Failure(Message):
    """What has failed, why, and what to do about it."""

    step: str = ""
    """The name of the step that has failed; the engine sets it."""
    cause: str
    """One sentence."""
    said: str = ""
    """The words of the tool that reported the failure, such as etcd, the scheduler or the API server."""
    findings: list[str] = []
    """Further statements, such as one for each pod."""
    remedies: list[WayOut] = []

    def __str__(self) -> str:
        """The released form: the message of an error, and the `reason` of a result."""
        cause = f"{self.cause}: {self.said}" if self.said else self.cause
        return "; ".join([cause, *self.findings, *map(str, self.remedies)])
