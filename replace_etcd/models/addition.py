"""What a recovery knows if members have left and the others have a quorum: it adds members, and restores nothing."""

from typing import Any

from replace_etcd.models import Message


class Addition(Message):
    """The cluster that is left, the pods that join it, and the parts of the StatefulSet that change meanwhile."""

    cluster_id: str
    voters: list[str]
    """The pods of the remaining members. No step stops them."""
    departed: list[str]
    """The pods without a voting member, in the order of their ordinals."""
    update_strategy: dict[str, Any]
    revision: str
    """The StatefulSet's revision of the unedited pod template."""
    command: list[str] = []
    """The `command` of etcd's container in the unedited template."""
    skips_scripts: bool = False
    """Whether the image has start scripts that change members, and that a learner must therefore not run."""
    trusts_voters: bool = False
    """Whether the request names a remaining member as the source, whatever the other volumes hold."""
