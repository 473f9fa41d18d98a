"""What a plan knows about a healer, such as Argo CD, that would revert a run's edits."""

from replace_etcd.models import Message


class Application(Message):
    """An Application of Argo CD that the run has read."""

    namespace: str
    name: str
    policy: dict[str, bool] | None = None
    """`syncPolicy.automated`, now or before our command has paused it; None if people start each sync."""
    is_automated: bool = False
    is_syncing: bool = False


class Healer(Message):
    """One healer of the StatefulSet, or of an Application above it."""

    name: str
    pause: str = ""
    """How to pause a healer whose state cannot be read, if that is known."""
    application: Application | None = None

    @property
    def is_active(self) -> bool:
        """Whether the Application is known to sync automatically, or to be syncing now."""
        return self.application is not None and (self.application.is_automated or self.application.is_syncing)
