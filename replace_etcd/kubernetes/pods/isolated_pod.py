"""The manifest of the trial Pod that starts etcd with a member's options, but without its data and its peers; no I/O.

That etcd is a cluster of its own on the Pod's loopback address. The Pod has no claim, no hostPath and no DNS
name. It runs no start script, hook, init container or sidecar, because any of those may add or remove a real member.
"""

import posixpath
import re
import shlex

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.pods.trial_pod import image_trial, owner_of_trial
from replace_etcd.kubernetes.shapes.config_maps import ORIGIN, config_file_in
from replace_etcd.kubernetes.shapes.etcdctl_access import ROOT_PASSWORD
from replace_etcd.kubernetes.shapes.known_shapes import has_start_scripts
from replace_etcd.kubernetes.shapes.pod_template import (
    ETCD_IN_SCRIPT,
    NotFound,
    arguments,
    container_in,
    option,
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


def isolated_pod(pod: Object, target: ReplacementTarget, settings: Settings, node: str) -> Object:
    """Return the trial Pod for a member's next `pod`, as started; `NotFound` if etcd's options are not known."""
    name, own = pod["metadata"]["name"], container_in(pod["spec"], target.container)
    if file := config_file_in(own):
        raise NotFound(f"etcd takes its options from {file}, whose text is not known")
    options = _isolating_options(own, name)
    variables = _variables(own, name, options)
    program, *flags = _command_line(own)
    flags = _without(options, flags)
    _must_be_known(flags, {variable["name"] for variable in variables})

    owner = owner_of_trial(target.claim, target.claim_uid, target.node, target.node_uid)
    trial = image_trial(pod, target, settings, node=node, owner=owner)
    spec = trial["spec"]
    etcd = container_in(spec, target.container)
    etcd |= {
        "command": [program, *flags],
        "env": variables,
        "volumeMounts": [*etcd["volumeMounts"], {"name": VOLUME, "mountPath": f"/{VOLUME}"}],
        "readinessProbe": {"httpGet": {"path": "/health", "port": HEALTH_PORT}, "periodSeconds": 1},
    }
    spec |= {
        "containers": [etcd],
        "volumes": [*spec["volumes"], {"name": VOLUME, "emptyDir": {}}],
        "hostNetwork": False,
        "enableServiceLinks": pod["spec"].get("enableServiceLinks", True),
    }
    trial["metadata"]["name"] = f"{settings.utility_name_prefix}-start-trial"
    return trial


def exports_options(container: Object) -> bool:
    """Whether a script in the command line may give etcd variables, which the trial Pod lacks."""
    return any(_EXPORTS.search(without_comments(word)) for word in arguments(container))


def _isolating_options(container: Object, name: str) -> dict[str, str]:
    """The URLs keep their scheme, so that etcd loads its certificates. etcd ignores an empty variable."""

    def on_loopback(urls: str, port: int) -> str:
        scheme = "https" if "https:" in (option(container, urls) or "") else "http"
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


def _variables(container: Object, name: str, options: dict[str, str]) -> list[Object]:
    """Options are set as variables, because only those override `envFrom`. etcd would log root's password."""
    ours = {f"ETCD_{key.upper().replace('-', '_')}": value for key, value in options.items()}
    ours |= {"HOSTNAME": name} | dict.fromkeys(ROOT_PASSWORD, "")
    variables: list[Object] = [{"name": key, "value": value} for key, value in ours.items()]
    for variable in container.get("env") or []:
        if variable["name"] in ours:
            continue
        if ((variable.get("valueFrom") or {}).get("fieldRef") or {}).get("fieldPath") == "metadata.name":
            variables.append({"name": variable["name"], "value": name})
        else:
            variables.append({key: value for key, value in variable.items() if key != ORIGIN})
    return variables


def _command_line(container: Object) -> list[str]:
    """Return etcd and its flags. A container without a command is tried with the etcd on its PATH."""
    if place := script_with_etcd(container):
        field, position = place
        return _last_start_in(container[field][position])
    words = [*filter(None, arguments(container))]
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
    """etcd refuses an option that is both a flag and a variable."""
    kept, may_be_value = [], False
    for word in flags:
        name, has_value, _ = word.lstrip("-").partition("=")
        is_dropped = name in options if word.startswith("-") else may_be_value
        may_be_value = is_dropped and word.startswith("-") and not has_value
        if not is_dropped:
            kept.append(word)
    return kept


def _must_be_known(flags: list[str], variables: set[str]) -> None:
    """A variable in the place of a flag could name a config file, with the real peers."""
    for word in flags:
        resolved = _OF_KUBELET.sub(lambda found: "" if found[1] in variables else "$", word)
        if "$" in resolved or "$" in word.partition("=")[0]:
            raise NotFound(f"the argument {word.partition('=')[0]} of etcd is computed at the start")
