"""The public classes of the product, with their public methods and fields. README.md says what is public."""

import ast
import importlib
import pkgutil
import sys
from functools import cache
from pathlib import Path

PACKAGES = ("activities", "replace_etcd", "workflows")


def modules():
    """Every module of the product, except those that do something when they are imported."""
    for package in PACKAGES:
        yield package
        for module in pkgutil.walk_packages(importlib.import_module(package).__path__, f"{package}."):
            if "migrations" not in module.name and not module.name.endswith("__main__"):
                yield module.name


def public_classes():
    """The members of each class, separated by spaces, by `module.Class`."""
    found = {}
    for name in modules():
        module = importlib.import_module(name)
        for kind in _public(_definitions(name)):
            found[f"{name}.{kind}"] = " ".join(sorted(_members(getattr(module, kind))))
    return found


def missing(released):
    """The classes and members of a release that this code lacks."""
    for path, members in released.items():
        module, _, name = path.rpartition(".")
        try:
            kind = getattr(importlib.import_module(module), name)
        except (ModuleNotFoundError, AttributeError) as error:
            yield f"{path}: {error}"
            continue
        for member in members.split():
            if not hasattr(kind, member) and member not in _members(kind):
                yield f"{path}.{member}"


def _members(kind):
    """Read from the source, since a class does not know the fields that its instances are given."""
    names = set()
    for base in kind.__mro__:
        if base.__module__.partition(".")[0] in PACKAGES:
            names |= _definitions(base.__module__).get(base.__name__, set())
    return _public(names)


@cache
def _definitions(module):
    """The names that each class of a module defines."""
    source = ast.parse(Path(sys.modules[module].__file__).read_text())
    return {node.name: {*_defined_by(node)} for node in source.body if isinstance(node, ast.ClassDef)}


def _defined_by(kind):
    for statement in kind.body:
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef):
            yield statement.name
        for node in ast.walk(statement):
            match node:
                case ast.Attribute(value=ast.Name(id="self"), ctx=ast.Store()):
                    yield node.attr
                case ast.Name(ctx=ast.Store()) if isinstance(statement, ast.Assign | ast.AnnAssign):
                    yield node.id


def _public(names):
    """`model_config` is how a class speaks to pydantic."""
    return [name for name in names if not name.startswith("_") and name != "model_config"]
