"""What the steps of `RecoverEtcd` share (docs/restore.md).

`target` plans from the objects, `clients` finds what uses etcd, `pod` and `volume` give access to a member's volume,
and `identity` predicts the new IDs. docs/architecture.md lists the modules that choose the data.
"""

from dataclasses import replace

from replace_etcd.models.recovery import RECORD_SUFFIX
from replace_etcd.toolbox import Toolbox


def for_recovery(tools: Toolbox) -> Toolbox:
    """Return the tools with the record of a recovery in place of that of a replacement."""
    settings = tools.settings.model_copy(update={"record": tools.settings.record + RECORD_SUFFIX})
    return replace(tools, settings=settings, records=tools.recovery_records)
