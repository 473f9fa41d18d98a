"""An import hook that keeps the Python names of earlier releases working. `compat/` has the tables of names."""

import functools
import inspect
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

Function = Callable[..., Any]
Member = str | property | Function
"""Today's name of a member, with dots if the member has moved into an attribute; or an implementation."""
Adapter = Callable[[Function], Function]
"""Takes today's function, and returns a function that also accepts an earlier release's arguments."""


@dataclass(frozen=True)
class OldNames:
    """The tables of the hook. A *released* name is a name that an earlier release had."""

    moved: Mapping[str, str] = field(default_factory=dict)
    """For a released module, the modules that have its contents today, separated by spaces."""
    renamed: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """For a module, the released names in it, each with today's name; a name with dots is in another module."""
    members: Mapping[str, Mapping[str, Member]] = field(default_factory=dict)
    """For a class of today, the released names of its methods and fields."""
    keywords: Mapping[str, str] = field(default_factory=dict)
    """The released names of parameters, each with today's name."""
    classes_with_keywords: Sequence[str] = ()
    """The classes whose methods have such parameters."""
    adapters: Mapping[str, Mapping[str, Adapter]] = field(default_factory=dict)
    """For a module of today, the functions and methods whose released arguments `keywords` cannot translate."""

    def __or__(self, other: "OldNames") -> "OldNames":
        return OldNames(
            {**self.moved, **other.moved},
            {**self.renamed, **other.renamed},
            {**self.members, **other.members},
            {**self.keywords, **other.keywords},
            [*self.classes_with_keywords, *other.classes_with_keywords],
            {**self.adapters, **other.adapters},
        )


def refiled(package: str, into: Mapping[str, str]) -> dict[str, str]:
    """Return the entries of `moved` for modules that have left a package, and kept their names.

    `into` maps each of today's packages to its modules: `{"etcd": "quorum health"}`.
    """
    moves = [(name, successor) for successor, names in into.items() for name in names.split()]
    return {f"{package}.{name}": f"replace_etcd.{successor}.{name}" for name, successor in moves}


class ReleasedModules(MetaPathFinder, Loader):
    """Creates the modules that no longer exist, and adds the old names to existing modules right after they load."""

    def __init__(self, names: OldNames) -> None:
        self._names = names
        classes = [*names.members, *names.classes_with_keywords]
        self._modules = {*names.moved, *names.renamed, *(path.rpartition(".")[0] for path in classes)}
        self._modules |= {*names.adapters}

    def install(self) -> None:
        """Install the hook, but only once: Temporal's sandbox may import the package again."""
        if not any(type(finder).__name__ == type(self).__name__ for finder in sys.meta_path):
            sys.meta_path.insert(0, self)

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Find only the modules that the tables name."""
        if fullname not in self._modules:
            return None
        spec = PathFinder.find_spec(fullname, path, target)
        if spec is None or spec.origin is None:  # a folder in which only bytecode is left has no origin
            is_package = any(module.startswith(f"{fullname}.") for module in self._names.moved)
            return ModuleSpec(fullname, self, is_package=is_package)
        spec.loader = _SourceLoader(fullname, spec.origin, self._add_old_names)
        return spec

    def exec_module(self, module: ModuleType) -> None:
        """Fill a module that no longer exists with everything that its successors define."""
        for successor in self._names.moved[module.__name__].split():
            for name, value in vars(import_module(successor)).items():
                if not name.startswith("__"):
                    vars(module).setdefault(name, value)
        self._add_renamed(module)

    def _add_old_names(self, module: ModuleType) -> None:
        self._add_renamed(module)
        for path, adapt in self._names.adapters.get(module.__name__, {}).items():
            *parents, name = path.split(".")
            owner = functools.reduce(getattr, parents, module)
            setattr(owner, name, adapt(getattr(owner, name)))
        for name, value in [*vars(module).items()]:
            path = f"{module.__name__}.{name}"
            if path in self._names.classes_with_keywords:
                _accept_old_keywords(value, self._names.keywords)
            if path in self._names.members:
                _add_old_members(value, self._names.members[path])
        if module.__name__ in self._names.moved:  # on demand, since a successor may import this module
            vars(module)["__getattr__"] = functools.partial(self._find_in_successors, module.__name__)

    def _add_renamed(self, module: ModuleType) -> None:
        for old, current in self._names.renamed.get(module.__name__, {}).items():
            vars(module)[old] = _resolve(current) if "." in current else vars(module)[current]

    def _find_in_successors(self, module: str, name: str) -> Any:
        if not name.startswith("_"):
            for successor in self._names.moved[module].split():
                if name in vars(import_module(successor)):
                    return vars(import_module(successor))[name]
        raise AttributeError(f"module {module!r} has no attribute {name!r}")


class _SourceLoader(SourceFileLoader):
    def __init__(self, name: str, path: str, after_loading: Callable[[ModuleType], None]) -> None:
        super().__init__(name, path)
        self._after_loading = after_loading

    def __hash__(self) -> int:
        return hash((self.name, self.path))

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        self._after_loading(module)


class _Alias:
    """An attribute that reads and writes another attribute of the same object."""

    def __init__(self, path: str) -> None:
        *self._parents, self._name = path.split(".")

    def __get__(self, instance: object, owner: type) -> Any:
        if instance is None:
            return self if self._parents else getattr(owner, self._name, self)
        return getattr(functools.reduce(getattr, self._parents, instance), self._name)

    def __set__(self, instance: object, value: Any) -> None:
        setattr(functools.reduce(getattr, self._parents, instance), self._name, value)


def _resolve(path: str) -> Any:
    module, _, name = path.rpartition(".")
    return getattr(import_module(module), name)


def _add_old_members(cls: Any, members: Mapping[str, Member]) -> None:
    """Accept the old names as attributes, in the constructor of a dataclass, and in pydantic's `model_copy`."""
    for old, current in members.items():
        setattr(cls, old, _Alias(current) if isinstance(current, str) else current)
    fields = {old: current for old, current in members.items() if isinstance(current, str)}
    if hasattr(cls, "model_copy"):  # the constructor accepts an old field anyway, as the field's name in JSON
        copy = cls.model_copy
        cls.model_copy = lambda self, *, update=None, deep=False: copy(
            self, update=update and _translate(update, fields), deep=deep
        )
    elif hasattr(cls, "__dataclass_fields__"):
        cls.__init__ = _with_keywords(cls.__init__, fields)


def _accept_old_keywords(cls: type, keywords: Mapping[str, str]) -> None:
    """Wrap the constructor and each public method that has a renamed parameter."""
    for name, method in [*vars(cls).items()]:
        if inspect.isfunction(method) and (name == "__init__" or not name.startswith("_")):
            parameters = inspect.signature(method).parameters
            renamed = {
                old: new for old, new in keywords.items() if new in parameters and old not in parameters
            }
            if renamed:
                setattr(cls, name, _with_keywords(method, renamed))


def renaming(**keywords: str) -> Adapter:
    """Return an adapter that accepts these old keywords, each given with today's name."""
    return lambda function: _with_keywords(function, keywords)


def _with_keywords(function: Callable[..., Any], keywords: Mapping[str, str]) -> Callable[..., Any]:
    def call(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **_translate(kwargs, keywords))

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await function(*args, **_translate(kwargs, keywords))

    wrapper = functools.wraps(function)(call_async if inspect.iscoroutinefunction(function) else call)
    # `inspect.signature` shows only today's names.
    vars(wrapper)["old_keywords"] = {**getattr(function, "old_keywords", {}), **keywords}
    return wrapper


def _translate(values: Mapping[str, Any], names: Mapping[str, str]) -> dict[str, Any]:
    return {names.get(name, name): value for name, value in values.items()}
