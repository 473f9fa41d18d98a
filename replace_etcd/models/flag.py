"""Where a pod template sets etcd's flag `--initial-cluster-state`, which a new member needs to be `existing`."""

from typing import Any

from pydantic import Field

from replace_etcd.models import Message


class FlagPlace(Message):
    """The place of `--initial-cluster-state` in the pod template, and the text there before and during a replacement.

    If a ConfigMap sets the flag, `original` is the name of that ConfigMap and `existing` the name of its edited copy.
    The key in the ConfigMap then follows the JSON pointer after a `#`.
    """

    pointer: str
    original: str
    existing: str
    lifecycles: dict[str, dict[str, Any]] = Field(default={}, exclude_if=lambda value: not value)
    """By JSON pointer, each original `lifecycle` whose preStop hook is removed while the flag is edited."""

    def without_hook(self, pointer: str) -> dict[str, Any]:
        """Return one of the `lifecycles` as the template has it during the replacement."""
        return {name: hook for name, hook in self.lifecycles[pointer].items() if name != "preStop"}

    @property
    def path(self) -> str:
        """The JSON pointer into the StatefulSet."""
        return self.pointer.partition("#")[0]

    @property
    def config_map_key(self) -> str:
        """The key of the ConfigMap that sets the flag; empty if the pod template sets the flag."""
        return self.pointer.partition("#")[2]
