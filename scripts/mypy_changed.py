"""A mypy plugin that checks the arguments of `replace_etcd.models.changed` against the fields of the model.

mypy does the same by itself for `dataclasses.replace`, but has no such rule for pydantic's models.
"""

from collections.abc import Callable

from mypy.nodes import ARG_NAMED_OPT, ARG_POS, Var
from mypy.plugin import FunctionSigContext, Plugin
from mypy.types import CallableType, Instance, Type, TypeVarType, get_proper_type
from pydantic.mypy import METADATA_KEY


class ChangedPlugin(Plugin):
    """Gives each call the signature that has one optional keyword for each field."""

    def get_function_signature_hook(
        self, fullname: str
    ) -> Callable[[FunctionSigContext], CallableType] | None:
        """Select the one function."""
        return _signature if fullname == "replace_etcd.models.changed" else None


def _signature(call: FunctionSigContext) -> CallableType:
    given = get_proper_type(call.api.get_expression_type(call.args[0][0]))
    model = get_proper_type(given.upper_bound) if isinstance(given, TypeVarType) else given
    if not isinstance(model, Instance):
        call.api.fail("The first argument has to be one model, whose fields can be checked", call.context)
        return call.default_signature
    fields: dict[str, Type] = {}
    for name in model.type.metadata[METADATA_KEY]["fields"]:
        field = model.type[name].node
        if isinstance(field, Var) and field.type:
            fields[name] = field.type
    return call.default_signature.copy_modified(
        arg_names=[None, *fields],
        arg_kinds=[ARG_POS, *[ARG_NAMED_OPT] * len(fields)],
        arg_types=[given, *fields.values()],
        ret_type=given,
        variables=[],
    )


def plugin(_version: str) -> type[Plugin]:
    """Return the plugin to mypy."""
    return ChangedPlugin
