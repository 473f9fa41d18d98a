"""The change that raises etcd's quota, in the place from which the members read their options. No I/O."""

import re
from collections.abc import Iterator
from itertools import pairwise

from replace_etcd.cluster import Object, Patch
from replace_etcd.diagnosis.changes import Change, of_container
from replace_etcd.diagnosis.quoting import passwords_in
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.kubernetes.shapes.charts import Setting
from replace_etcd.kubernetes.shapes.hosted_etcd import has_config_file
from replace_etcd.kubernetes.shapes.pod_template import container_in
from replace_etcd.models.commands import Command
from replace_etcd.observation.value import Observation

OPTION, VARIABLE = "quota-backend-bytes", "ETCD_QUOTA_BACKEND_BYTES"
SHARE_OF_VOLUME = 0.4
"""A volume also needs room for the log, and for a copy of the database during a defragmentation."""
_WRITTEN = re.compile(rf"((?:{OPTION}|{VARIABLE})(?:=|:?[ \t]+)[\"']?)\d+")
_LINE_OF_A_CONFIG_FILE = re.compile(r"^([ \t]*)(?=listen-client-urls:)", re.MULTILINE)


def higher_quota(observed: Observation, quota: int) -> int:
    """Return twice the quota, or what the smallest volume allows; 0 if the volumes allow no useful increase."""
    claims = [claim for member in observed.members for claim in member.claims]
    sizes = [((each.get("status") or {}).get("capacity") or {}).get("storage") for each in claims]
    higher = min([2 * quota, *(int(SHARE_OF_VOLUME * int(quantity(each))) for each in sizes if each)])
    return higher if higher >= 1.25 * quota else 0


def quota_change(observed: Observation, quota: int, sentence: str) -> Change:
    """Return the change of the option where it is written, or else a new variable or line of the config file."""
    settings = {Setting.QUOTA: str(quota)}
    if commands := _rewritten(observed, _WRITTEN, rf"\g<1>{quota}"):
        return Change(sentence, commands=commands, settings=settings)
    name = observed.container["name"]
    template = container_in(observed.stateful_set["spec"]["template"]["spec"], name)
    is_in_file = has_config_file(template) or has_config_file(observed.container)
    if is_in_file:
        commands = _rewritten(observed, _LINE_OF_A_CONFIG_FILE, rf"\1{OPTION}: {quota}\n\1")
    elif operations := _value_after_flag(observed, quota):
        commands = [kubectl.edit_template(observed.stateful_set, operations)]
    else:
        variable = {"name": _variable_of_flag(template), "value": str(quota), "valueFrom": None}
        return Change(sentence, of_container(name, env=[variable]), settings=settings)
    by_hand = [kubectl.editor(observed.stateful_set)]
    return Change(sentence, commands=commands or by_hand, settings=settings)


def _rewritten(observed: Observation, pattern: re.Pattern[str], replacement: str) -> list[Command]:
    """Return the commands that rewrite each argument and ConfigMap with the pattern. No command prints a password."""
    texts = [(path, text) for path, text in _arguments(observed) if pattern.search(text)]
    commands: list[Command] = []
    if any(passwords_in(text) for _, text in texts):
        commands.append(kubectl.editor(observed.stateful_set))
    elif texts:
        changes = [
            (tested(path, text), replaced(path, pattern.sub(replacement, text))) for path, text in texts
        ]
        commands.append(
            kubectl.edit_template(observed.stateful_set, [each for pair in changes for each in pair])
        )
    for name in observed.config_maps.found:
        files = {
            key: text for key, text in (observed.config_maps.data(name) or {}).items() if pattern.search(text)
        }
        if any(map(passwords_in, files.values())):
            commands.append(kubectl.kubectl(observed.namespace, "edit", "configmap", name))
        elif files:
            data = {key: pattern.sub(replacement, text) for key, text in files.items()}
            commands.append(kubectl.patch(observed.namespace, "configmap", name, {"data": data}))
    return commands


def _value_after_flag(observed: Observation, quota: int) -> Patch:
    for (_, flag), (path, value) in pairwise(_arguments(observed)):
        if flag.lstrip("-") == OPTION:
            return [tested(path, value), replaced(path, str(quota))]
    return []


def _variable_of_flag(container: Object) -> str:
    """A flag may take its value from a variable of any name. etcd does not start with both the flag and its own."""
    words = " ".join([*(container.get("command") or []), *(container.get("args") or [])])
    found = re.search(rf"{OPTION}[= ][\"']?\$[({{]?(\w+)", words)
    return found[1] if found else VARIABLE


def _arguments(observed: Observation) -> Iterator[tuple[str, str]]:
    """Yield the JSON pointer and the text of each argument in the template, because any container may write a file."""
    spec = observed.stateful_set["spec"]["template"]["spec"]
    for kind in ("initContainers", "containers"):
        for index, container in enumerate(spec.get(kind) or []):
            for part in ("command", "args"):
                for position, text in enumerate(container.get(part) or []):
                    yield f"/spec/template/spec/{kind}/{index}/{part}/{position}", text
