"""Reads what a newer release has written, for display: a value that this release does not know is kept as it is.

Only data that is shown is read this way. Everything that a worker acts on, such as the input of a step, the result of
the preflight and the record, rejects an unknown value. The readers of the first releases reject unknown values, so a
release adds no value to a field that they read.
"""

from collections.abc import Callable
from enum import StrEnum
from typing import Annotated, Any, Self, TypeVar, get_args, get_origin

from pydantic import BaseModel, ModelWrapValidatorHandler, ValidationError, model_validator

from replace_etcd.models import Message
from replace_etcd.models.data_volume import KINDS, UnknownVolume
from replace_etcd.models.plan import Check, Verdict

M = TypeVar("M", bound=BaseModel)
E = TypeVar("E", bound=StrEnum)


class Shown(Message):
    """The base of models that are only shown. Unknown values are accepted at every depth."""

    @model_validator(mode="wrap")
    @classmethod
    def _accept_unknown_values(cls, data: Any, validate: ModelWrapValidatorHandler[Self]) -> Self:
        return _validated(cls, data, validate)


def to_show(model: type[M], data: Any) -> M:
    """Read a strict model for display only, and accept its unknown values."""
    return _validated(model, data, model.model_validate)


def unknown_values(model: type[BaseModel], data: Any) -> list[str]:
    """Name each value in the data that this release does not know, such as "phase `paused`"."""
    reader = _Reader()
    reader.read(model, data, "")
    return reader.unknown


def member_of(enum: type[E], value: str) -> E:
    """Return the member with this value; for an unknown value, an instance that equals none of the members."""
    try:
        return enum(value)
    except ValueError:
        unknown = str.__new__(enum, value)
        unknown._name_, unknown._value_ = value.upper(), value
        return unknown


def is_known(value: StrEnum) -> bool:
    """Whether the value is a member of its enum in this release."""
    return value in list(type(value))


def _validated(model: type[M], data: Any, validate: Callable[[Any], M]) -> M:
    try:
        return validate(data)
    except ValidationError:
        reader = _Reader()
        accepted = reader.read(model, data, "")
        if not reader.unknown:
            raise
    return validate(accepted)


class _Reader:
    """Walks JSON along a model's annotations, and replaces each unknown value by an instance that pydantic accepts."""

    def __init__(self) -> None:
        self.unknown: list[str] = []

    def read(self, annotation: Any, value: Any, name: str) -> Any:
        origin, arguments = get_origin(annotation), get_args(annotation)
        if origin is list and isinstance(value, list):
            return [self.read(arguments[0], each, name) for each in value]
        if origin is dict and isinstance(value, dict):
            return {key: self.read(arguments[1], each, name) for key, each in value.items()}
        if origin not in (None, list, dict):
            return self._read_union(arguments[:1] if origin is Annotated else arguments, value, name)
        if isinstance(annotation, type) and issubclass(annotation, StrEnum) and isinstance(value, str):
            if not is_known(value := member_of(annotation, value)):
                self.unknown.append(f"{name} `{value}`")
        elif isinstance(annotation, type) and issubclass(annotation, BaseModel) and isinstance(value, dict):
            return self._read_model(annotation, value)
        return value

    def _read_union(self, choices: tuple[Any, ...], value: Any, name: str) -> Any:
        if any(UnknownVolume in get_args(choice) for choice in choices):
            if isinstance(value, dict) and "kind" in value and value["kind"] not in KINDS:
                self.unknown.append(f"{name} `{value['kind']}`")
                return UnknownVolume.model_construct(**value)
            return value
        for choice in choices:
            value = self.read(choice, value, name)
        return value

    def _read_model(self, model: type[BaseModel], data: dict[str, Any]) -> dict[str, Any]:
        fields = {key: field for name, field in model.model_fields.items() for key in (name, field.alias)}
        read = {
            key: self.read(fields[key].annotation, value, key) if key in fields else value
            for key, value in data.items()
        }
        verdict = read.get("verdict")
        if model is Check and isinstance(verdict, Verdict) and not is_known(verdict):
            # Checks are sorted, coloured and hidden by their verdict, and this check must stay in sight.
            evidence = f"{read.get('evidence', '')} (verdict `{verdict}`, which this release does not know)"
            return read | {"verdict": Verdict.WARN, "evidence": evidence}
        return read
