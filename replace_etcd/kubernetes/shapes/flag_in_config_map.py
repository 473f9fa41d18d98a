"""Finds `--initial-cluster-state` in a ConfigMap, and edits it in a copy of the ConfigMap; no I/O.

The original ConfigMap never changes: a survivor reads it when it restarts, and so may other pods. Instead, the
replacement changes the ConfigMap's name in the pod template to the name of a copy that has `existing`. So the spec of
each pod shows which of the two ConfigMaps the pod started with.
"""

import re

from replace_etcd.kubernetes.objects import ConfigMap, Container, EnvVar, NotFound, PodTemplate
from replace_etcd.kubernetes.shapes.config_maps import (
    ORIGIN,
    ConfigMaps,
    Origin,
    as_started,
    names_in,
    options_of,
    origin_of,
)
from replace_etcd.kubernetes.shapes.pod_template import STATES, VARIABLE, FlagNotSet, find_flag, read_pointer
from replace_etcd.models.failure import as_line
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.settings import Settings

COPY_OF = "replace-etcd/copy-of"
_IN_FILE = re.compile(r"""(?<![\w-])(initial-cluster-state["']?\s*:\s*["']?)new(?![\w-])""")


class WrongConfigMap(NotFound):
    """A ConfigMap has to be corrected before the replacement can start; `config_map` is its name."""

    def __init__(self, message: str, config_map: str) -> None:
        super().__init__(message)
        self.config_map = config_map


def copy_name(settings: Settings) -> str:
    """Return the name of the ConfigMap's copy. Like the record's name it is fixed, so that RBAC rules can list it."""
    return f"{settings.record}-options"


def is_in_config_map(flag: FlagPlace) -> bool:
    """Whether `--initial-cluster-state` comes from a ConfigMap, whose name is then what the replacement edits."""
    return bool(flag.config_map_key)


def needs_copy(target: ReplacementTarget) -> bool:
    """Whether the replacement needs a copy of a ConfigMap to set the initial cluster state to `existing`."""
    return is_in_config_map(target.flag) and target.flag.original != target.flag.existing


def copied_from(config_map: ConfigMap | None) -> str:
    """Return the name of the original if this ConfigMap is a copy that a replacement made; otherwise empty."""
    return config_map.annotations.get(COPY_OF, "") if config_map else ""


def find_flag_anywhere(
    template: PodTemplate, container: str, config_maps: ConfigMaps, copy: str
) -> FlagPlace:
    """Return where `--initial-cluster-state` is set: in the pod template, or in a ConfigMap that the template uses."""
    started = as_started(template, container, config_maps)
    part = started.container_spec(container)
    entry = next((variable for variable in part.env if variable.name == VARIABLE), EnvVar())
    origins = [*filter(None, map(origin_of, part.env))]
    if (origin := origin_of(entry)) and entry.value not in STATES:
        wrong = f"{origin} has {entry.value!r} as the initial cluster state"
        raise WrongConfigMap(wrong, origin.config_map)
    try:
        place = find_flag(started, container)
    except NotFound as error:
        files = [origin for origin in origins if origin.is_file]
        if files:
            raise WrongConfigMap(
                f"{files[0]} does not set initial-cluster-state", files[0].config_map
            ) from error
        reasons = [str(error), *config_maps.unread.values(), *_missing_keys(part, config_maps)]
        raise type(error)(as_line(*reasons)) from error
    found = read_pointer({"spec": {"template": started.json}}, place.pointer.removesuffix("/value"))
    variable = EnvVar(found if isinstance(found, dict) else {})
    origin = origin_of(variable)
    if origin is None and ORIGIN in variable.json:
        unread = [source.description for source in part.env_from]
        raise FlagNotSet(f"{', '.join(unread)} was not read, and may set {variable.name} again")
    if origin is None:
        return find_flag(template, container)
    return _place(origin, config_maps, copy if place.original == "new" else origin.config_map)


def _missing_keys(container: Container, config_maps: ConfigMaps) -> list[str]:
    references = [variable.config_map_key for variable in container.env if variable.config_map_key]
    existing = [reference for reference in references if config_maps.data(reference.name) is not None]
    return [f"ConfigMap {reference.name} has no key {reference.key}" for reference in existing]


def _place(origin: Origin, config_maps: ConfigMaps, existing: str) -> FlagPlace:
    text = (config_maps.data(origin.config_map) or {})[origin.key]
    if origin.is_file and options_of(_file_with_existing(text)).get(VARIABLE) != "existing":
        wrong = f"initial-cluster-state in {origin} is not written out as `new`"
        raise WrongConfigMap(wrong, origin.config_map)
    return FlagPlace(pointer=f"{origin.pointer}#{origin.key}", original=origin.config_map, existing=existing)


def flag_in_config_map_of(pod: PodTemplate, container: str, flag: FlagPlace) -> str | None:
    """Return the name of the ConfigMap that a pod started with: the copy, the original, or None for neither."""
    try:
        names = names_in(pod, container)
    except NotFound:
        return None
    return next((name for name in (flag.existing, flag.original) if name in names), None)


def with_existing(data: dict[str, str], flag: FlagPlace) -> dict[str, str]:
    """Return the data of a ConfigMap with the initial cluster state set to `existing`."""
    return {
        key: "existing" if key == flag.config_map_key and text in STATES else _file_with_existing(text)
        for key, text in data.items()
    }


def _file_with_existing(text: str) -> str:
    return _IN_FILE.sub(r"\1existing", text)
