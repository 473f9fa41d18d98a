"""States the edits of a pod template in words, each with both of its values. No I/O."""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.models.repair import Edit

_AMOUNT = re.compile(r"\d+(\.\d+)?(m|[kMGT]|[KMGT]i)?")
_OPTION = re.compile(r"""(--[\w-]+)=(\S+)|([\w-]+): (\S+)""")
"""A flag, or a line of etcd's configuration file."""
_CONTAINERS = {"containers": "container", "initContainers": "init container"}
_PARTS = {
    "args": "the arguments",
    "command": "the command",
    "image": "the image",
    "livenessProbe": "the liveness probe",
    "readinessProbe": "the readiness probe",
    "startupProbe": "the startup probe",
}


def changes_in_words(edits: Iterable[Edit]) -> list[str]:
    """Return clauses such as `raise the memory limit of container etcd from 96Mi to 768Mi`.

    Of a list or a text, only the items or the lines that differ are shown.
    """
    by_subject = defaultdict(list)
    for edit in (single for each in edits for single in _single_resources(each)):
        by_subject[field_in_words(edit)].append(edit)
    return [clause for subject, same in by_subject.items() for clause in _clauses(subject, same)]


def _single_resources(edit: Edit) -> Iterator[Edit]:
    """Split the addition or the removal of a whole `resources` into one edit for each limit and each request."""
    values = edit.after if edit.before is None else edit.before if edit.after is None else None
    if "resources" not in edit.path[-2:] or not (values and isinstance(values, Mapping)):
        yield edit
        return
    for key in values:
        before, after = ((each or {}).get(key) for each in (edit.before, edit.after))
        yield from _single_resources(Edit(path=[*edit.path, key], before=before, after=after))


def field_in_words(edit: Edit) -> str:
    """Name the field of an edit, such as `the liveness probe of container etcd`."""
    if edit.config_map:
        return edit.field
    path = edit.path[:-1] if edit.is_word else edit.path
    match path:
        case ["spec", kind, name, *part] if kind in _CONTAINERS:
            container = f"{_CONTAINERS[kind]} {name}"
            return f"{_part(part)} of {container}" if part else container
        case ["spec", "volumes", name]:
            return f"volume {name}"
        case ["metadata", "annotations" | "labels" as kind, name]:
            return f"the {kind.removesuffix('s')} {name} of the pods"
    return f"{_part(path[1:] if path[0] == 'spec' and path[1:] else path)} of the pods"


def _part(path: Sequence[str]) -> str:
    match path:
        case ["resources", "limits" | "requests" as kind, resource]:
            return f"the {'CPU' if resource == 'cpu' else resource} {kind.removesuffix('s')}"
        case ["env", name] | ["env", name, "value"]:
            return f"the variable {name}"
        case ["lifecycle", hook]:
            return f"the {hook} hook"
        case ["volumeMounts", name]:
            return f"the mount of volume {name}"
        case [known, *field] if known in _PARTS:
            return f"{'.'.join(field)} of {_PARTS[known]}" if field else _PARTS[known]
    return ".".join(path)


def _clauses(subject: str, edits: Sequence[Edit]) -> list[str]:
    if not any(each.is_word or _has_items(each.before) or _has_items(each.after) for each in edits):
        return [_of_value(subject, each.before, each.after) for each in edits]
    before = [item for each in edits for item in _items(each.before)]
    after = [item for each in edits for item in _items(each.after)]
    removed, added = (
        [each for each in before if each not in after],
        [each for each in after if each not in before],
    )
    if removed or added:
        return [*_of_items(subject, removed, added)]
    return [f"change the order or the spacing of {subject}"]


def _has_items(value: Any) -> bool:
    return isinstance(value, list) or (isinstance(value, str) and "\n" in value.strip())


def _items(value: Any) -> list[str]:
    if isinstance(value, list):
        return [line for each in value for line in _items(each)]
    return [] if value is None else [line.strip() for line in _shown(value).splitlines()]


def _of_value(subject: str, before: Any, after: Any) -> str:
    if before is None:
        return f"set {subject}, which is not set, to {_shown(after)}"
    if after is None:
        return f"remove {subject}, which is {_shown(before)}"
    old, new = _shown(before), _shown(after)
    return f"{_verb(old, new)} {subject} from {old} to {new}"


def _verb(old: str, new: str) -> str:
    if not (_AMOUNT.fullmatch(old) and _AMOUNT.fullmatch(new)) or quantity(old) == quantity(new):
        return "change"
    return "raise" if quantity(new) > quantity(old) else "lower"


def _of_items(subject: str, removed: Sequence[str], added: Sequence[str]) -> Iterator[str]:
    """Yield the clauses for a list. An option that is both removed and added is reported as one changed value."""
    old, new = _options(removed), _options(added)
    paired = [name for name in old if name in new]
    for name in paired:
        (_, before), (_, after) = old[name], new[name]
        yield f"{_verb(before, after)} {name} in {subject} from {before} to {after}"
    gone = ", ".join(f"`{each}`" for each in removed if each not in (old[name][0] for name in paired))
    arrived = ", ".join(f"`{each}`" for each in added if each not in (new[name][0] for name in paired))
    if gone and arrived:
        yield f"replace {gone} with {arrived} in {subject}"
    elif gone or arrived:
        yield f"remove {gone} from {subject}" if gone else f"add {arrived} to {subject}"


def _options(items: Sequence[str]) -> dict[str, tuple[str, str]]:
    """Map the name of each option among the items to its whole item and its value."""
    found = filter(None, (_OPTION.fullmatch(each.removesuffix("\\").rstrip()) for each in items))
    whole = {each.removesuffix("\\").rstrip(): each for each in items}
    return {each[1] or each[3]: (whole[each[0]], each[2] or each[4]) for each in found}


def _shown(value: Any) -> str:
    match value:
        case {"name": _, "value": str(text)} | str(text):
            return text or '""'
        case Mapping() if value:
            return f"{{{', '.join(f'{key}: {_shown(each)}' for key, each in value.items())}}}"
        case list():
            return f"[{', '.join(map(_shown, value))}]"
    return json.dumps(value)
