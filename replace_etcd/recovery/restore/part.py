"""The restore's own part of the target, and its conversion from and to the stored form.

`RecoveryTarget` stores these values as flat fields of the same names, which `--json` and the API show.
"""

from dataclasses import dataclass, field

from replace_etcd.models import changed
from replace_etcd.models.recovery import Candidate, Loss, RecoveryTarget


@dataclass(frozen=True)
class Restore:
    """What the examination has found and chosen, and where the snapshots are."""

    candidates: list[Candidate] = field(default_factory=list)
    """The data of each member, and any other data that the request names."""
    source: Candidate | None = None
    loss: Loss | None = None
    serving_revision: int = 0
    """The revision of the members that serve; 0 if none does."""
    overrides_quorum: bool = False
    """Whether the request has named a source although members serve, whose data is then set aside."""
    is_provisional: bool = False
    """Whether the data may still change, so that it is examined again once the members are stopped."""
    source_pod: str = ""
    """The member whose recovery Pod has the snapshot of the source."""
    running_pod: str = ""
    """The member whose recovery Pod has the snapshot of the members that serve."""
    database_bytes: int = 0
    """The size of the source's snapshot."""
    revision_bump: int = 0
    """How far the restore raises the revision; 0 if this release of etcd cannot."""
    snapshot_path: str = ""
    """The source's snapshot on the worker."""
    copies_later: bool = False
    """Whether the source's snapshot is copied to the worker only once etcd serves again."""


def restore_in(target: RecoveryTarget) -> Restore:
    """Return the restore's part of a target."""
    return Restore(
        candidates=target.candidates,
        source=target.source,
        loss=target.loss,
        serving_revision=target.serving_revision,
        overrides_quorum=target.overrides_quorum,
        is_provisional=target.is_provisional,
        source_pod=target.source_pod,
        running_pod=target.running_pod,
        database_bytes=target.database_bytes,
        revision_bump=target.revision_bump,
        snapshot_path=target.snapshot_path,
        copies_later=target.copies_later,
    )


def with_restore(target: RecoveryTarget, restore: Restore) -> RecoveryTarget:
    """Return the target that stores this part."""
    return changed(
        target,
        candidates=restore.candidates,
        source=restore.source,
        loss=restore.loss,
        serving_revision=restore.serving_revision,
        overrides_quorum=restore.overrides_quorum,
        is_provisional=restore.is_provisional,
        source_pod=restore.source_pod,
        running_pod=restore.running_pod,
        database_bytes=restore.database_bytes,
        revision_bump=restore.revision_bump,
        snapshot_path=restore.snapshot_path,
        copies_later=restore.copies_later,
    )
