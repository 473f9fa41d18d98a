"""Where a pod template sets etcd's flag `--initial-cluster-state`, which a new member needs to be `existing`."""

from replace_etcd.models import Message


class FlagPlace(Message):
    """The place of `--initial-cluster-state` in the pod template, and the text there before and during a replacement.

    If a ConfigMap sets the flag, `original` is the name of that ConfigMap and `existing` the name of its edited copy.
    The key in the ConfigMap then follows the JSON pointer after a `#`. A worker of an earlier release, which would not
    create the copy, finds nothing at such a pointer and so changes nothing.
    """

    pointer: str
    original: str
    existing: str

    @property
    def path(self) -> str:
        """The JSON pointer into the StatefulSet."""
        return self.pointer.partition("#")[0]

    @property
    def config_map_key(self) -> str:
        """The key of the ConfigMap that sets the flag; empty if the pod template sets the flag."""
        return self.pointer.partition("#")[2]
