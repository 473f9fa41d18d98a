"""A mypy plugin that checks the call of a step, `run.step(activity, **fields)`, against the activity's input model.

Python's types cannot say "the fields of that model, except two", so mypy would accept any keyword there.
"""

from collections.abc import Callable

from mypy.nodes import ARG_NAMED, ARG_NAMED_OPT, ARG_STAR2, Var
from mypy.plugin import MethodSigContext, Plugin
from mypy.types import CallableType, FunctionLike, Instance, TypeVarType, get_proper_type
from pydantic.mypy import METADATA_KEY

METHODS = ("step", "run", "run_compensation", "run_point_of_no_return")
"""The methods in `workflows/` that take an activity, and the fields of its input as keywords."""
SET_BY_THE_RUNNER = ("target", "fence")


class StepsPlugin(Plugin):
    """Gives each call the signature that has one keyword for each field of the step's input."""

    def get_method_signature_hook(self, fullname: str) -> Callable[[MethodSigContext], FunctionLike] | None:
        """Select the methods that run a step."""
        runs_a_step = fullname.startswith("workflows.") and fullname.rpartition(".")[2] in METHODS
        return _signature if runs_a_step else None


def _signature(call: MethodSigContext) -> CallableType:
    declared = call.default_signature
    if ARG_STAR2 not in declared.arg_kinds or not call.args[0]:
        return declared
    activity = get_proper_type(call.api.get_expression_type(call.args[0][0]))
    model = get_proper_type(activity.arg_types[-1]) if isinstance(activity, CallableType) else None
    if isinstance(model, TypeVarType):  # one of these methods passes its arguments on to another
        return declared
    if not isinstance(model, Instance) or METADATA_KEY not in model.type.metadata:
        call.api.fail("The first argument has to be one step, whose input can be checked", call.context)
        return declared
    names, kinds, types = declared.arg_names[:-1], declared.arg_kinds[:-1], declared.arg_types[:-1]
    for name, facts in model.type.metadata[METADATA_KEY]["fields"].items():
        field = model.type[name].node
        if name not in SET_BY_THE_RUNNER and isinstance(field, Var) and field.type:
            names.append(name)
            kinds.append(ARG_NAMED_OPT if facts["has_default"] else ARG_NAMED)
            types.append(field.type)
    return declared.copy_modified(arg_names=names, arg_kinds=kinds, arg_types=types, name=model.type.name)


def plugin(_version: str) -> type[Plugin]:
    """Return the plugin to mypy."""
    return StepsPlugin
