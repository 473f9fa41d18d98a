"""The manifest of the trial Pod that starts etcd with a member's options, but without its data and its peers; no I/O.

That etcd is a cluster of its own on the Pod's loopback address. The Pod has no claim, no hostPath and no DNS
name. It runs no start script, hook, init container or sidecar, because any of those may add or remove a real member.
"""

import posixpath
import re
import shlex

from replace_etcd.kubernetes.objects import Container, EnvVar, NotFound, Pod
from replace_etcd.kubernetes.pods.trial_pod import image_trial, owner_of_trial
from replace_etcd.kubernetes.pods.utility_image import is_from_file
from replace_etcd.kubernetes.shapes.config_maps import ORIGIN, config_file_in
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.kubernetes.shapes.etcdctl_access import ROOT_PASSWORD
from replace_etcd.kubernetes.shapes.known_shapes import has_start_scripts
from replace_etcd.kubernetes.shapes.pod_template import (
    ETCD_IN_SCRIPT,
    expand,
    script_with_etcd,
    without_comments,
)
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.settings import Settings

VOLUME = "replace-etcd-trial"
HEALTH_PORT = 2381
_UNSET = (
    *("config-file", "wal-dir", "listen-client-http-urls", "enable-log-rotation", "proxy"),
    *("discovery", "discovery-srv", "discovery-endpoints", "discovery-token"),
)
_SUBSTITUTION = re.compile(r"\$\([^()]*\)|`[^`]*`")
_EXPORTS = re.compile(r"\bETCD_\w+=|(?:^|[\s;&])(?:export|source|\.)\s")
_OF_SHELL = re.compile(r"\$\{(\w+)\}|\$(\w+)")
_OF_KUBELET = re.compile(r"\$\((\w+)\)")


def isolated_pod(pod: Pod, target: ReplacementTarget, settings: Settings, node: str) -> Pod:
    """Return the trial Pod for a member's next `pod`, as started; `NotFound` if etcd's options are not known."""
    name, own = pod.name, pod.container_spec(target.container)
    if file := config_file_in(own):
        raise NotFound(f"etcd takes its options from {file}, whose text is not known")
    options = _isolating_options(own, name)
    variables = _variables(own, name, options)
    program, *flags = _command_line(own)
    flags = _without(options, flags)
    _must_be_known(flags, {variable.name for variable in variables})

    owner = owner_of_trial(target.claim, target.claim_uid, target.node, target.node_uid)
    trial = image_trial(pod, target, settings, node=node, owner=owner)
    etcd = trial.container_spec(target.container).with_mount({"name": VOLUME, "mountPath": f"/{VOLUME}"})
    fields = {
        "command": [program, *flags],
        "env": [variable.json for variable in variables],
        "readinessProbe": {"httpGet": {"path": "/health", "port": HEALTH_PORT}, "periodSeconds": 1},
    }
    return (
        trial.with_containers([etcd.with_fields(fields)])
        .with_volume({"name": VOLUME, "emptyDir": {}})
        .with_spec({"hostNetwork": False, "enableServiceLinks": pod.has_service_links})
        .with_metadata({"name": f"{settings.utility_name_prefix}-start-trial"})
    )


def exports_options(container: Container) -> bool:
    """Whether a script in the command line may give etcd variables, which the trial Pod lacks."""
    return any(_EXPORTS.search(without_comments(word)) for word in container.command_line)


def lacks_inputs(trial: Container, own: Container) -> bool:
    """Whether the trial lacks an input of the member's etcd: variables of a script or a file, or an option's volume.

    An init container, a sidecar or a CSI driver may put a key on such a volume. etcd's error need not name the file.
    """
    etcd_values = [value or "" for name, value in trial.env_values.items() if name.startswith("ETCD_")]
    options = expand(" ".join([*trial.command_line, *etcd_values]), trial, pod="", namespace="")
    mounted = {mount.path for mount in trial.mounts}
    missing = [mount.path.rstrip("/") for mount in own.mounts if mount.path not in mounted]
    lacks_variables = exports_options(own) or any(map(is_from_file, own.env))
    return lacks_variables or any(re.search(rf"(?<![\w.-]){re.escape(path)}/", options) for path in missing)


def _isolating_options(container: Container, name: str) -> dict[str, str]:
    """Return the options that isolate etcd; "" unsets one. URLs keep their scheme, so etcd loads its certificates."""

    def on_loopback(urls: str, port: int) -> str:
        scheme = "https" if "https:" in etcd_options(container).stated(urls) else "http"
        return f"{scheme}://127.0.0.1:{port}"

    client, peer = on_loopback("listen-client-urls", 2379), on_loopback("listen-peer-urls", 2380)
    return dict.fromkeys(_UNSET, "") | {
        "name": name,
        "data-dir": f"/{VOLUME}/data",
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": f"{name}={peer}",
        "initial-cluster-state": "new",
        "initial-cluster-token": VOLUME,
        "listen-metrics-urls": f"http://0.0.0.0:{HEALTH_PORT}",
        "log-outputs": "stderr",
    }


def _variables(container: Container, name: str, options: dict[str, str]) -> list[EnvVar]:
    """Return `env` with the `options`, which override `envFrom`, and without root's password, which etcd would log."""
    overrides = {f"ETCD_{key.upper().replace('-', '_')}": value for key, value in options.items()}
    overrides |= {"HOSTNAME": name} | dict.fromkeys(ROOT_PASSWORD, "")
    variables = [EnvVar({"name": key, "value": value}) for key, value in overrides.items()]
    for variable in container.env:
        if variable.name in overrides or is_from_file(variable):
            continue
        if variable.field_path == "metadata.name":
            variables.append(EnvVar({"name": variable.name, "value": name}))
        else:
            variables.append(EnvVar({key: value for key, value in variable.json.items() if key != ORIGIN}))
    return variables


def _command_line(container: Container) -> list[str]:
    """Return etcd and its flags. A container without a command is tried with the etcd on its PATH."""
    if place := script_with_etcd(container):
        field, position = place
        return _last_start_in(container.words(field)[position])
    words = [*filter(None, container.command_line)]
    if words and posixpath.basename(words[0]) == "etcd":
        return words
    if not words or words[0].startswith("-"):
        return ["etcd", *words]
    if has_start_scripts(container):
        return ["etcd"]
    raise NotFound(f"{words[0]} starts etcd, with options that are not known")


def _last_start_in(script: str) -> list[str]:
    """Return the words of a script's last etcd command, with its variables as the kubelet expands them."""
    script = without_comments(script).replace("\\\n", " ")
    script = _SUBSTITUTION.sub(lambda found: found[0] if _OF_KUBELET.fullmatch(found[0]) else "$?", script)
    try:
        *_, start = ETCD_IN_SCRIPT.finditer(script)
        words = shlex.split(re.split(r"[\n;&|<]|(?:\s\d)?>", script[start.start("etcd") :])[0])
    except ValueError as error:
        raise NotFound("the start script has no command for etcd that can be read") from error
    return [_OF_SHELL.sub(r"$(\1\2)", word) for word in words]


def _without(options: dict[str, str], flags: list[str]) -> list[str]:
    """Drop the flags that are among `options`: etcd refuses an option that is both a flag and a variable."""
    kept, may_be_value = [], False
    for word in flags:
        name, has_value, _ = word.lstrip("-").partition("=")
        is_dropped = name in options if word.startswith("-") else may_be_value
        may_be_value = is_dropped and word.startswith("-") and not has_value
        if not is_dropped:
            kept.append(word)
    return kept


def _must_be_known(flags: list[str], variables: set[str]) -> None:
    """Raise `NotFound` for an unknown variable, or a variable as a flag: it could name a config with the real peers."""
    for word in flags:
        resolved = _OF_KUBELET.sub(lambda found: "" if found[1] in variables else "$", word)
        if "$" in resolved or "$" in word.partition("=")[0]:
            raise NotFound(f"the argument {word.partition('=')[0]} of etcd is computed at the start")
