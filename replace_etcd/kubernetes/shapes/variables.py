"""Where the variables of a container are set: in the pod template, or in the ConfigMaps that it names; no I/O."""

from dataclasses import dataclass, field

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps


@dataclass(frozen=True)
class Variable:
    """Where a variable is set: at an index of the container's `env`, or under a key of a ConfigMap."""

    position: int | None = None
    config_map: str = ""
    key: str = ""


@dataclass
class Variables:
    """The variables by name, and the sources whose variables are not known."""

    found: dict[str, Variable] = field(default_factory=dict)
    unread: list[str] = field(default_factory=list)


def variables_of(container: Object, config_maps: ConfigMaps) -> Variables:
    """Return where each variable is set; `env` overrides `envFrom`. Secrets are not read."""
    variables = Variables()
    for source in container.get("envFrom") or []:
        if secret := source.get("secretRef"):
            variables.unread.append(f"Secret {secret['name']}")
            continue
        name, prefix = source["configMapRef"]["name"], source.get("prefix", "")
        if name in config_maps.forbidden:
            variables.unread.append(f"ConfigMap {name}")
        keys = config_maps.data(name) or {}
        variables.found |= {prefix + key: Variable(config_map=name, key=key) for key in keys}
    variables.found |= in_template(container)
    return variables


def in_template(container: Object) -> dict[str, Variable]:
    """Return the variables of the container's own `env`."""
    return {entry["name"]: Variable(position) for position, entry in enumerate(container.get("env") or [])}
