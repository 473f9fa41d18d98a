"""Finds the models in stored JSON by their annotations, and gives each model its present shape."""

from collections.abc import Callable
from functools import cache
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

from pydantic import BaseModel

from replace_etcd.models.record import Record
from replace_etcd.models.recovery import LostNode, RecoveryTarget
from replace_etcd.stored import recoveries
from replace_etcd.stored.twins import without_twins

Upgrade = Callable[[dict[str, Any]], dict[str, Any]]
"""Takes a model's JSON of any release, and returns the present shape. It does not change its argument."""

UPGRADES: list[tuple[type[BaseModel], Upgrade]] = [
    (Record, recoveries.with_certain_revision),
    (RecoveryTarget, recoveries.with_procedure),
    (LostNode, recoveries.with_volume),
]
"""Each upgrade also applies to the subclasses of its model, and runs before the upgrades of the model's fields."""


def read[M: BaseModel](model: type[M], data: Any) -> M:
    """Read the JSON that any release has stored for this model."""
    return model.model_validate(upgraded(model, without_twins(data)))


def upgraded(annotation: Any, value: Any) -> Any:
    """Return JSON of this type in its present shape. Malformed JSON stays as it is, for the model to reject."""
    if not isinstance(value, dict | list):
        return value
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is list and isinstance(value, list):
        return [upgraded(arguments[0], each) for each in value]
    if origin is dict and isinstance(value, dict):
        return {key: upgraded(arguments[1], each) for key, each in value.items()}
    if origin in (Union, UnionType, Annotated):
        for choice in arguments[:1] if origin is Annotated else arguments:
            value = upgraded(choice, value)
        return value
    if not (isinstance(value, dict) and isinstance(annotation, type) and issubclass(annotation, BaseModel)):
        return value
    for model, upgrade in UPGRADES:
        if issubclass(annotation, model):
            value = upgrade(value)
    return with_upgraded_fields(_fields_of(annotation), value)


def with_upgraded_fields(annotations: dict[str, Any], data: dict[str, Any]) -> dict[str, Any]:
    """Upgrade each value whose key has an annotation, and keep the other values."""
    return {
        key: upgraded(annotations[key], each) if key in annotations else each for key, each in data.items()
    }


@cache
def _fields_of(model: type[BaseModel]) -> dict[str, Any]:
    """Return the annotations of the fields that may need an upgrade."""
    fields = {field.alias or name: field.annotation for name, field in model.model_fields.items()}
    return {name: annotation for name, annotation in fields.items() if _has_upgrade(annotation, set())}


def _has_upgrade(annotation: Any, seen: set[type]) -> bool:
    if get_origin(annotation) or not (isinstance(annotation, type) and issubclass(annotation, BaseModel)):
        return any(_has_upgrade(each, seen) for each in get_args(annotation))
    if annotation in seen:
        return False
    seen.add(annotation)
    is_upgraded = any(issubclass(annotation, model) for model, _ in UPGRADES)
    return is_upgraded or any(
        _has_upgrade(each.annotation, seen) for each in annotation.model_fields.values()
    )
