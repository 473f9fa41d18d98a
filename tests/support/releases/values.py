"""The closed sets of values in stored or shared data: enums and literals. A reader of 0.3.0 rejects any other value."""

import importlib
from enum import Enum
from typing import Literal, get_args, get_origin

from replace_etcd.models import Message
from tests.support.releases import classes

SHARED = ("replace_etcd.models", "replace_etcd.audit")


def closed_sets():
    """The values of each field of a `Message` that has an enum or a literal, by `module.Class` and field.

    Input is left out: an old worker refuses a request that it does not understand, which is safe.
    """
    for module in classes.modules():
        importlib.import_module(module)
    shared = [each for each in subclasses(Message) if each.__module__.startswith(SHARED)]
    return {f"{model.__module__}.{model.__name__}": sets for model in shared if (sets := _sets_of(model))}


def added(released):
    """Today's values that the release would reject. It ignores a field that it does not know."""
    for path, fields in released.items():
        module, _, name = path.rpartition(".")
        now = _sets_of(getattr(importlib.import_module(module), name))
        for field, values in fields.items():
            yield from (f"{name}.{field}: {value}" for value in now[field] if value not in values)


def _sets_of(model):
    fields = {field.alias or name: field.annotation for name, field in model.model_fields.items()}
    return {name: values for name, annotation in fields.items() if (values := sorted(_values(annotation)))}


def subclasses(kind):
    for each in kind.__subclasses__():
        yield each
        yield from subclasses(each)


def _values(annotation):
    if get_origin(annotation) is Literal:
        return set(get_args(annotation))
    if isinstance(annotation, type) and issubclass(annotation, Enum):
        return {member.value for member in annotation}
    if "kind" in (fields := getattr(annotation, "model_fields", {})) and get_origin(
        fields["kind"].annotation
    ):
        return _values(fields["kind"].annotation)  # one of several classes, such as a kind of volume
    return set().union(*map(_values, get_args(annotation)))
