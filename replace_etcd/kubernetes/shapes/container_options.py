"""Returns the options of the etcd in a container: those that were observed, or else those of its manifest. No I/O.

A manifest shows the options only if no script starts etcd, because a script can add, change or drop any option. A value
may have a reference such as `$(POD_NAME)`, which `expand` resolves for one pod.
"""

import posixpath
import re
from dataclasses import replace

from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.shapes.etcd_options import (
    CONFIG_FILE,
    KEPT,
    SWITCHES,
    UNKNOWN,
    EtcdOptions,
    Source,
    flags_in,
    variable_of,
)
from replace_etcd.kubernetes.shapes.known_shapes import (
    CONFIG_FILE_OF_SCRIPTS,
    directory_of_launcher,
    has_start_scripts,
)
from replace_etcd.kubernetes.shapes.pod_template import expand, mount_of_file

OBSERVED = "observedOptions"
"""The field in which `as_started` notes the observed options, in its copy of a container."""
_ETCD_IMAGE = re.compile(r"(?:[\w.-]+-)?etcd(?:-(?:amd64|arm64|v?\d.*))?(?:@sha256)?")
_OF_EVERY_MEMBER = ("data-dir", "listen-client-urls", "listen-peer-urls")


def etcd_options(container: Container) -> EtcdOptions:
    """Return the options of a container's etcd. Only a container from `as_started` has the observed options."""
    observed: EtcdOptions | None = container.json.get(OBSERVED)
    return observed or in_manifest(container)


def likely_option(container: Container, name: str) -> str:
    """Return an option; if that is unknown, the variable which a script may pass on. Only a trial may rest on this."""
    value = etcd_options(container).get(name)
    return (container.env_values.get(variable_of(name)) or "") if value is UNKNOWN else value


def in_manifest(container: Container) -> EtcdOptions:
    """Return what the container's spec shows. An option that a Secret or an unread ConfigMap may set is unknown."""
    arguments = _arguments(container)
    if arguments is None:
        return EtcdOptions()
    environment = {name: value for name, value in container.env_values.items() if value}
    options = EtcdOptions.of_process(
        arguments, environment, container.working_directory, None, Source.MANIFEST
    )
    flags, values = flags_in(arguments), dict(options.values)
    references = {variable.name: variable for variable in container.env if variable.value_from}
    for name in options.values.keys() - flags.keys():
        reference = references.get(variable_of(name))
        if reference and reference.field_path:
            values[name] = f"$({reference.name})"
        elif reference or (container.env_from and not values[name]):
            del values[name]
    switches = {name: expand(values[name], container, "", "") for name in SWITCHES & values.keys()}
    return replace(options, values=values | switches)


def has_etcd_image(container: Container) -> bool:
    """Whether the image is called etcd, which suggests that a script in it starts etcd."""
    return bool(_ETCD_IMAGE.fullmatch(posixpath.basename(container.image).partition(":")[0]))


def must_be_asked(container: Container) -> bool:
    """Whether the options must be read from etcd's process or log: the manifest may not show them all."""
    options = in_manifest(container)
    if has_start_scripts(container):
        return not options.stated("data-dir") or bool(mount_of_file(container, CONFIG_FILE_OF_SCRIPTS))
    is_complete = options.values.keys() == KEPT and not options.stated(CONFIG_FILE)
    has_entrypoint = not container.command and not all(map(options.stated, _OF_EVERY_MEMBER))
    return not is_complete or has_entrypoint or data_directory(container) is None


def data_directory(container: Container) -> str | None:
    """Return the data directory, which is fixed for a known launcher; None if it is not known."""
    options = etcd_options(container)
    if (given := options.stated("data-dir")).startswith(("/", "$")):
        return given
    path = options.data_directory
    return directory_of_launcher(container) if path is UNKNOWN else path


def _arguments(container: Container) -> list[str] | None:
    """Return etcd's arguments; None behind a script, but [] behind the known scripts, which pass on the variables."""
    words = [_as_flag(word, container) for word in container.command_line]
    if not container.command and (not words or words[0][:1] in ("", "-")):
        return words
    if posixpath.basename(words[0]) == "etcd":
        return words[1:]
    return [] if has_start_scripts(container) else None


def _as_flag(word: str, container: Container) -> str:
    """Resolve an argument such as `$(EXTRA_FLAG)`. A reference in a value stays, because it may differ by pod."""
    expanded = expand(word, container, "$(HOSTNAME)", "$") if word.startswith("$(") else word
    return expanded if expanded.startswith("-") else word
