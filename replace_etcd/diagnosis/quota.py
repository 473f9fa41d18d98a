"""Finds etcd's quota, and the change that raises it in the place from which the members read their options. No I/O."""

import re
from collections.abc import Iterator, Mapping
from itertools import pairwise

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.changes import MEBIBYTE, Change, with_variable
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.kubernetes.shapes.hosted_etcd import has_config_file
from replace_etcd.kubernetes.shapes.pod_template import container_in, option
from replace_etcd.kubernetes.shapes.template_edits import differences
from replace_etcd.models.repair import Edit
from replace_etcd.observation.value import Observation

OPTION, VARIABLE = "quota-backend-bytes", "ETCD_QUOTA_BACKEND_BYTES"
DEFAULT_QUOTA = 2 * 2**30
FULL = 0.8
"""Above this share of the quota, the alarm would return after a few writes."""
SHARE_OF_VOLUME = 0.4
"""A volume also needs room for the log, and for a copy of the database during a defragmentation."""
_WRITTEN = re.compile(rf"((?:{OPTION}|{VARIABLE})(?:=|:?[ \t]+)[\"']?)\d+")
_LINE_OF_A_CONFIG_FILE = re.compile(r"^([ \t]*)(?=listen-client-urls:)", re.MULTILINE)


def in_mebibytes(size: int) -> str:
    """Format the size of a database."""
    return f"{size / MEBIBYTE:.{0 if size >= 10 * MEBIBYTE else 1}f} MiB"


def quota_of(observed: Observation, members: Mapping[str, MemberStatus]) -> tuple[int, str]:
    """Return the quota in bytes and in words. A member reports its quota since etcd 3.6."""
    reported = [status.db_size_quota for status in members.values() if status.db_size_quota > 0]
    written = option(observed.container, OPTION) or ""
    if quota := min(reported, default=int(written) if written.isdecimal() else 0):
        return quota, f"a quota of {in_mebibytes(quota)}"
    words = f"{in_mebibytes(DEFAULT_QUOTA)}, etcd's default quota, as the pod template shows no other"
    return DEFAULT_QUOTA, words


def higher_quota(observed: Observation, quota: int) -> int:
    """Return twice the quota, or what the smallest volume allows; 0 if the volumes allow no useful increase.

    If somebody has raised the quota in the template already, that value stays.
    """
    written = option(observed.container, OPTION) or ""
    if written.isdecimal() and int(written) > quota:
        return int(written)
    claims = [claim for member in observed.members for claim in member.claims]
    sizes = [((each.get("status") or {}).get("capacity") or {}).get("storage") for each in claims]
    higher = min([2 * quota, *(int(SHARE_OF_VOLUME * int(quantity(each))) for each in sizes if each)])
    return higher if higher >= 1.25 * quota else 0


def quota_change(observed: Observation, quota: int) -> Change:
    """Return the change of the option where it is written, or else a new variable or line of the config file."""
    sentence = f"raise the quota to {in_mebibytes(quota)}"
    if option(observed.container, OPTION) == str(quota):
        return Change(sentence)
    if edits := _rewritten(observed, _WRITTEN, rf"\g<1>{quota}"):
        return Change(sentence, edits)
    template, name = observed.stateful_set["spec"]["template"], observed.container["name"]
    container = container_in(template["spec"], name)
    if has_config_file(container) or has_config_file(observed.container):
        edits = _rewritten(observed, _LINE_OF_A_CONFIG_FILE, rf"\1{OPTION}: {quota}\n\1")
        return Change(sentence, edits, is_unknown=not edits)
    edits = _value_after_flag(observed, quota)
    return Change(sentence, edits or with_variable(template, name, _variable_of_flag(container), str(quota)))


def _rewritten(observed: Observation, pattern: re.Pattern[str], replacement: str) -> list[Edit]:
    """Return the edits of each list of arguments and each ConfigMap that has the pattern."""
    edits = [
        edit
        for path, words in _arguments(observed)
        for edit in differences(words, [pattern.sub(replacement, word) for word in words], path)
    ]
    return edits + [
        Edit(path=["data", key], before=text, after=pattern.sub(replacement, text), config_map=name)
        for name in observed.config_maps.found
        for key, text in (observed.config_maps.data(name) or {}).items()
        if pattern.search(text)
    ]


def _value_after_flag(observed: Observation, quota: int) -> list[Edit]:
    for path, words in _arguments(observed):
        after = [str(quota) if flag.lstrip("-") == OPTION else word for flag, word in pairwise(["", *words])]
        if after != words:
            return differences(words, after, path)
    return []


def _variable_of_flag(container: Object) -> str:
    """A flag may take its value from a variable of any name. etcd does not start with both the flag and its own."""
    words = " ".join([*(container.get("command") or []), *(container.get("args") or [])])
    found = re.search(rf"{OPTION}[= ][\"']?\$[({{]?(\w+)", words)
    return found[1] if found else VARIABLE


def _arguments(observed: Observation) -> Iterator[tuple[list[str], list[str]]]:
    """Yield the path and the words of each `command` and `args`, because any container may write a file."""
    spec = observed.stateful_set["spec"]["template"]["spec"]
    for kind in ("initContainers", "containers"):
        for container in spec.get(kind) or []:
            for part in ("command", "args"):
                yield ["spec", kind, container["name"], part], container.get(part) or []
