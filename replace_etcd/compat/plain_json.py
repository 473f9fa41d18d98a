"""Lets released classes take Kubernetes objects as plain JSON, where today's code expects a view."""

import functools
import inspect
from collections.abc import AsyncIterator
from importlib import import_module
from types import UnionType
from typing import Any, get_args, get_origin, get_type_hints

from replace_etcd.runtime.aliases import Function, OldNames

VIEWS = "replace_etcd.kubernetes.objects"


class ClusterWithViews:
    """A program's own implementation of `AdminCluster`, whose results become views."""

    def __init__(self, cluster: Any) -> None:
        vars(self)["_cluster"] = cluster

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._cluster, name, value)

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._cluster, name)
        return functools.partial(_CALLS[name], member) if name in _CALLS else member


async def _object(call: Function, kind: Any, *args: Any, **kwargs: Any) -> Any:
    return _as_annotated(await call(kind, *args, **kwargs), kind.view)


async def _objects(call: Function, kind: Any, *args: Any, **kwargs: Any) -> Any:
    return [_as_annotated(found, kind.view) for found in await call(kind, *args, **kwargs)]


async def _pages(call: Function, kind: Any, *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
    async for page in call(kind, *args, **kwargs):
        yield [_as_annotated(found, kind.view) for found in page]


async def _wait_for(
    call: Function, kind: Any, name: str, namespace: Any, condition: Function, **kwargs: Any
) -> Any:
    def holds(found: Any) -> Any:
        return condition(_as_annotated(found, kind.view))

    return await _object(call, kind, name, namespace, holds, **kwargs)


async def _rules(call: Function, namespace: str) -> Any:
    return [import_module(VIEWS).ResourceRule(rule) for rule in await call(namespace)]


_CALLS: dict[str, Function] = {
    **dict.fromkeys(("get", "create", "replace", "patch"), _object),
    "find": _objects,
    "pages": _pages,
    "wait_for": _wait_for,
    "rules": _rules,
}


def _as_annotated(value: Any, annotation: Any) -> Any:
    """Return the value with the views that its annotation names; the same value if nothing is to be converted."""
    parts = get_args(annotation)
    if get_origin(annotation) is UnionType:
        return functools.reduce(_as_annotated, parts, value)
    if parts and isinstance(value, list | dict):
        members = [*value.values()] if isinstance(value, dict) else value
        converted = [_as_annotated(member, parts[-1]) for member in members]
        if all(new is old for new, old in zip(converted, members, strict=True)):
            return value
        return dict(zip(value, converted, strict=True)) if isinstance(value, dict) else converted
    if isinstance(value, dict) and annotation.__module__.startswith(VIEWS):
        return value if isinstance(value, annotation) else annotation(value)
    is_cluster = getattr(annotation, "__name__", "") == "AdminCluster" and value is not None
    return ClusterWithViews(value) if is_cluster and not _returns_views(value) else value


def _returns_views(cluster: Any) -> bool:
    """Whether the client is ours, or of a subclass. The Protocol itself implements nothing."""
    modules = {base.__module__ for base in type(cluster).__mro__} - {"replace_etcd.kubernetes.cluster"}
    return any(module.startswith("replace_etcd.") for module in modules)


def accepting_json(function: Function) -> Function:
    """Return a function that converts each argument to the views in its parameter's annotation."""
    signature = inspect.signature(function)

    @functools.cache
    def annotations() -> dict[str, Any]:
        hints = get_type_hints(function).items()
        return {name: hint for name, hint in hints if VIEWS in str(hint) or "AdminCluster" in str(hint)}

    def call(*args: Any, **kwargs: Any) -> Any:
        positional = [*map(convert, signature.parameters, args), *args[len(signature.parameters) :]]
        return function(*positional, **{name: convert(name, value) for name, value in kwargs.items()})

    def convert(name: str, value: Any) -> Any:
        return _as_annotated(value, annotations()[name]) if name in annotations() else value

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    return functools.wraps(function)(call_async if inspect.iscoroutinefunction(function) else call)


def publishes_all_pods(service: Any) -> Any:
    """A function of 0.2.0 that has become a property."""
    return import_module(VIEWS).Service(service).publishes_all_pods


METHODS = {
    "replace_etcd.etcd.survivors": ["Survivors.may_serve"],
    "replace_etcd.etcd.template": ["StatefulSetTemplate.edit", "StatefulSetTemplate.wait_until_observed"],
    "replace_etcd.kubernetes.placement.node_fit": ["Obstacle.__init__"],
    "replace_etcd.kubernetes.pods.member_pods": ["MemberPod.__init__"],
    "replace_etcd.kubernetes.shapes.config_maps": ["ConfigMaps.__init__", "ConfigMaps.read"],
    "replace_etcd.kubernetes.shapes.data_directory": ["DataLocation.__init__"],
    "replace_etcd.kubernetes.shapes.starts": ["Start.__init__"],
    "replace_etcd.observation.access": ["AccessSearch.__init__"],
    "replace_etcd.observation.lookup": ["FoundEtcd.__init__"],
    "replace_etcd.observation.permissions": ["Right.is_granted_by"],
    "replace_etcd.observation.value": ["MemberEvidence.__init__", "Observation.__init__"],
    "replace_etcd.recovery.volumes.volume": ["MemberVolume.__init__"],
    "replace_etcd.runtime.node_list": ["NodeList.read"],
    "replace_etcd.survey.hosted_etcds": ["Seen.__init__"],
    "replace_etcd.survey.many_etcds": ["EtcdSurvey.examine", "EtcdSurvey.read"],
    "replace_etcd.steps.toolbox": ["Toolbox.__init__"],
}
NAMES = OldNames(
    adapters={module: dict.fromkeys(methods, accepting_json) for module, methods in METHODS.items()}
)
