"""The parameters of every public constructor, method and function, and whether today's code still takes them.

`surface.py` records them at a release. To record them again, run this file with the source of that release:

    PYTHONPATH=SOURCE python tests/support/releases/signatures.py tests/support/releases/surface/VERSION
"""

import ast
import importlib
import inspect
import json
import sys
from enum import Enum
from inspect import Parameter, Signature
from pathlib import Path

OWN = ("activities", "lab", "replace_etcd", "worker", "workflows")
POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
MOVED = "is no longer argument"


def recorded(imports, classes):
    """The signature of each callable among these names, such as `(a, b=..., *, c)`, by `module:name`."""
    paths = {f"{module}:{name}" for module, names in imports.items() for name in names}
    for path, members in classes.items():
        kind = ":".join(path.rsplit(".", 1))
        paths |= {kind, *(f"{kind}.{member}" for member in members.split())}
    found = {path: _callable_at(path) for path in sorted(paths)}
    return {path: _text(_signature(each)) for path, each in found.items() if each and _is_own(each)}


def broken(released, later=()):
    """Each call of the release that today's code would reject, or take in another sense.

    A parameter has one place. If one of the `later` releases has published another place, that place counts.
    """
    newest = {_callable_at(path): text for release in later for path, text in release.items()}
    for path, text in released.items():
        if (now := _callable_at(path)) is None:
            yield f"{path}: is no longer callable"
            continue
        old, renamed = parsed(text), _old_keywords(now)
        overruled = {*differences(old, _with_names(parsed(newest.get(now, text)), renamed), renamed)}
        for problem in differences(old, _signature(now), renamed):
            if not (MOVED in problem and problem in overruled):
                yield f"{path}: {problem}"


def _with_names(signature, renamed):
    return Signature(
        [each.replace(name=renamed.get(name, name)) for name, each in signature.parameters.items()]
    )


def differences(released, now, renamed):
    """Compare two signatures; `renamed` has today's name for each old keyword that is still accepted."""
    today = now.parameters
    kinds = {each.kind for each in today.values()}
    places = [each for each in today.values() if each.kind in POSITIONAL]
    given = set()
    for place, old in enumerate(released.parameters.values()):
        if old.kind in VARIADIC:
            if old.kind not in kinds:
                yield f"{old} is not taken"
            continue
        new = today.get(renamed.get(old.name, old.name))
        at_place = places[place] if place < len(places) else None
        if old.kind is Parameter.POSITIONAL_ONLY:
            new = at_place
        if new is None:
            yield f"{old.name} is not taken"
        elif old.kind in POSITIONAL and new is not at_place:
            yield f"{old.name} {MOVED} {place + 1}"
        elif new.kind is Parameter.POSITIONAL_ONLY and old.kind is not Parameter.POSITIONAL_ONLY:
            yield f"{old.name} is no longer a keyword"
        if new and old.default is Parameter.empty:
            given.add(new.name)
    for new in today.values():
        if new.default is Parameter.empty and new.kind not in VARIADIC and new.name not in given:
            yield f"{new.name} is now required"


def parsed(text):
    """The signature that a recorded text describes."""
    arguments = ast.parse(f"def _{text}: ...").body[0].args
    positional = [(each, Parameter.POSITIONAL_ONLY) for each in arguments.posonlyargs]
    positional += [(each, Parameter.POSITIONAL_OR_KEYWORD) for each in arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    described = [(*each, default) for each, default in zip(positional, defaults, strict=True)]
    described.append((arguments.vararg, Parameter.VAR_POSITIONAL, None))
    keywords = zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)
    described += [(each, Parameter.KEYWORD_ONLY, default) for each, default in keywords]
    described.append((arguments.kwarg, Parameter.VAR_KEYWORD, None))
    return Signature(
        [
            Parameter(each.arg, kind, default=... if default else Parameter.empty)
            for each, kind, default in described
            if each
        ]
    )


def _callable_at(path):
    """The function, the method or the class at this path; None for a field, a property or a constant."""
    module, _, names = path.partition(":")
    found = importlib.import_module(module)
    for name in names.split("."):
        found = getattr(found, name, None)
    return found if callable(found) and (inspect.isroutine(found) or inspect.isclass(found)) else None


def _is_own(found):
    """Whether the product decides the parameters; those of an enum or a plain exception are Python's."""
    if not inspect.isclass(found):
        return (getattr(found, "__module__", None) or "").partition(".")[0] in OWN
    if issubclass(found, Enum):
        return False
    takes_pythons = issubclass(found, BaseException) and not inspect.isfunction(found.__init__)
    return found.__module__.partition(".")[0] in OWN and not takes_pythons


def _signature(found):
    if getattr(found, "_is_protocol", False):  # its subclasses are created without arguments
        return Signature()
    if hasattr(found, "model_rebuild"):  # a model is built at its first use
        found.model_rebuild()
    return inspect.signature(found)


def _old_keywords(found):
    """The keywords that `compat/` translates; a model takes a field by its name and by its alias."""
    if hasattr(found, "model_fields"):
        return {name: field.alias for name, field in found.model_fields.items() if field.alias}
    return getattr(found.__init__ if inspect.isclass(found) else found, "old_keywords", {})


def _text(signature):
    bare = [
        each.replace(
            annotation=Parameter.empty, default=each.default if each.default is Parameter.empty else ...
        )
        for each in signature.parameters.values()
    ]
    return str(Signature(bare)).replace("=Ellipsis", "=...")


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    names = (json.loads((folder / f"{part}.json").read_text()) for part in ("imports", "classes"))
    (folder / "signatures.json").write_text(f"{json.dumps(recorded(*names), indent=1)}\n")
