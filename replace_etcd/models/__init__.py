"""The pydantic models that cross a process boundary. Their field names are stored JSON, and cannot be renamed.

User input (`Input`) rejects unknown fields, so that a misspelt field is not silently ignored. Step inputs and results
(`Message`) ignore unknown fields. A model is built at its first use, because a command needs only a few of them.
"""

import builtins
from typing import Annotated, Any, TypeVar

from pydantic import BaseModel, ConfigDict, Field

BUILT_AT_ONCE = ConfigDict(defer_build=False)
"""For the parameters of routes: FastAPI suppresses a spurious warning only while it declares a route."""
T = TypeVar("T")


def is_empty(value: object) -> bool:
    """Whether a field that is only written if it is set has to be left out."""
    return not value


IfSet = Annotated[T, Field(exclude_if=is_empty)]
"""A field that is omitted from the JSON while empty, to keep step inputs small. Never add this to a released field."""


def changed[Model: BaseModel](model: Model, /, **fields: object) -> Model:
    """Return a copy with other values for these fields. mypy checks each name and type (scripts/mypy_changed.py)."""
    return model.model_copy(update=fields)


class Input(BaseModel):
    """The base of models that a person or a tool sends. Unknown fields are rejected."""

    model_config = ConfigDict(extra="forbid", frozen=True, defer_build=True)

    def dict(self, **options: Any) -> builtins.dict[str, Any]:
        """Return the fields as JSON values: Temporal's default converter calls this, and cannot encode a duration."""
        return self.model_dump(mode="json", **options)


class Message(BaseModel):
    """The base of models that one part of replace-etcd sends to another part. Unknown fields are ignored."""

    model_config = ConfigDict(
        extra="ignore",
        frozen=True,
        validate_by_name=True,
        validate_by_alias=True,
        serialize_by_alias=True,
        defer_build=True,
    )


class Successor(Message):
    """The base of models that list the earlier runs which a run has taken over, by their first run ids.

    In JSON, including the record, the field is called `heir_of`.
    """

    previous_run_ids: list[str] = Field(default=[], alias="heir_of")
