"""The public Python names of the product, and the members of its public classes. README.md says what is public."""

import ast
import importlib
import pkgutil
import re
import sys
from functools import cache
from pathlib import Path

from tests.support.repository.documents import section

PACKAGES = ("activities", "replace_etcd", "workflows")
OF_CLASSES = ("activities/**/*.py", "workflows/**/*.py")
DELETED = (
    "replace_etcd.by_hand.",
    "replace_etcd.record.by_hand.",
    "replace_etcd.kubernetes.pods.volume_contents.VolumeContents",
    "replace_etcd.kubernetes.pods.volume_contents:VolumeContents",
)
"""The classes that the contract names as exceptions."""


def not_deleted(names):
    return {name: value for name, value in names.items() if not name.startswith(DELETED)}


def modules():
    """Every module of the product, except those that do something when they are imported."""
    for package in PACKAGES:
        yield package
        for module in pkgutil.walk_packages(importlib.import_module(package).__path__, f"{package}."):
            if "migrations" not in module.name and not module.name.endswith("__main__"):
                yield module.name


def listed_in(contract):
    """The names that the contract lists as public, by module; and the members of each class among them."""
    imports, members = {}, {}
    for path in re.findall(r"^- `([\w.]+)`", section(contract, "Python names"), re.MULTILINE):
        module, _, name = path.rpartition(".")
        imports.setdefault(module, []).append(name)
        if isinstance(found := getattr(importlib.import_module(module), name), type):
            members[path] = " ".join(sorted(_members(found)))
    return imports, members


def importable_in(source):
    """The public names of a release up to 0.3.0 by module, from its source; `classes.json` has further classes."""
    found = {}
    for pattern in ("worker.py", "replace_etcd/settings.py", "replace_etcd/models/*.py", *OF_CLASSES):
        for path in source.glob(pattern):
            module = ".".join(path.relative_to(source).with_suffix("").parts).removesuffix(".__init__")
            statements = ast.parse(path.read_text()).body
            wanted = [
                each for each in statements if pattern not in OF_CLASSES or isinstance(each, ast.ClassDef)
            ]
            found[module] = sorted(_public({name for each in wanted for name in _bound_by(each)}))
    return found


def _bound_by(statement):
    match statement:
        case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
            return [statement.name]
        case ast.Assign(targets=targets):
            return [node.id for target in targets for node in ast.walk(target) if isinstance(node, ast.Name)]
        case ast.AnnAssign(target=ast.Name(id=name)):
            return [name]
    return []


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
        if base.__module__.partition(".")[0] in (*PACKAGES, "lab"):  # the classes of the demo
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
