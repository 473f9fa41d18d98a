"""Finds, applies and compares the edits of a pod template. No I/O.

An edit names only the field that changes, so that a plan, a record and the audit contain no other value of the
template.
"""

import copy
import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from replace_etcd.kubernetes.objects import Object, PodTemplate
from replace_etcd.models.repair import Edit

Path = Sequence[str]


def differences(before: Any, after: Any, path: Path = ()) -> list[Edit]:
    """Return the edits that turn one value into the other, and whose inverses, in reverse order, turn it back."""
    if before == after:
        return []
    if isinstance(before, dict) and isinstance(after, dict):
        keys = dict.fromkeys([*before, *after])
        return [each for key in keys for each in differences(before.get(key), after.get(key), [*path, key])]
    if _are_ordered_alike(before, after):
        return [*_differences_by_name(before, after, path)]
    return [Edit(path=[*path], before=before, after=after)]


def _are_ordered_alike(before: Any, after: Any) -> bool:
    """Whether two lists have unique names, and their common items one order. The order matters, as in `env`."""
    if not (isinstance(before, list) and isinstance(after, list)):
        return False
    old, new = _names(before), _names(after)
    are_unique = all(
        all(isinstance(each, str) for each in names) and len({*names}) == len(names) for names in (old, new)
    )
    return are_unique and [each for each in old if each in new] == [each for each in new if each in old]


def _names(items: list[Any]) -> list[Any]:
    """Return the name of each item; a string, such as a word of a command, stands for itself."""
    return [each.get("name") if isinstance(each, dict) else each for each in items]


def _differences_by_name(before: list[Any], after: list[Any], path: Path) -> Iterator[Edit]:
    old, new = _names(before), _names(after)
    for position, name in reversed([*enumerate(old)]):
        if name not in new:
            yield Edit(path=[*path, name], before=before[position], position=position)
    for position, name in enumerate(new):
        if name in old:
            yield from differences(before[old.index(name)], after[position], [*path, name])
        else:
            yield Edit(path=[*path, name], after=after[position], position=position)


def value_at(document: Any, path: Path) -> Any:
    """Return the value of a field; None if it is not set."""
    for step in path:
        if isinstance(document, list):
            document = dict(zip(_names(document), document, strict=True)).get(step)
        else:
            document = (document or {}).get(step)
    return document


def applied(document: Object, edits: Iterable[Edit]) -> Object:
    """Return a copy in which each field has its value `after`. A missing parent is created as an object."""
    document = copy.deepcopy(document)
    for edit in edits:
        *steps, last = edit.path
        parent = document
        for step in steps:
            parent = value_at(parent, [step]) if isinstance(parent, list) else parent.setdefault(step, {})
        _set(parent, last, copy.deepcopy(edit.after), edit.position)
    return document


def edited_template(template: PodTemplate, edits: Iterable[Edit]) -> PodTemplate:
    """Return a copy of the pod template with these edits `applied`."""
    return PodTemplate(applied(template.json, edits))


def _set(parent: Any, name: str, value: Any, position: int) -> None:
    if isinstance(parent, list):
        names = _names(parent)
        place = slice(at := names.index(name), at + 1) if name in names else slice(position, position)
        parent[place] = [] if value is None else [value]
    elif value is None:
        parent.pop(name, None)
    else:
        parent[name] = value


def setting(document: Object, path: Path, value: Any) -> list[Edit]:
    """Return the edits after which a field has this value."""
    return differences(document, applied(document, [Edit(path=[*path], after=value)]))


def is_applied(document: Object, edit: Edit) -> bool:
    """Whether the field has the value `after`, apart from the defaults that the API server has added."""
    return _contains(value_at(document, edit.path), edit.after)


def orphaned_words(document: Object, edits: Sequence[Edit]) -> list[Edit]:
    """Return the added words of a command whose old word is gone already, because somebody else has replaced it.

    A word is replaced by a removal and an addition. The addition alone would repeat a flag.
    """
    words = [edit for edit in edits if edit.is_word]
    added = [word.path for word in words if word.after]
    gone = {word.field for word in words if word.path not in added and is_applied(document, word)}
    return [word for word in words if word.after and word.field in gone and not is_applied(document, word)]


def _contains(found: Any, wanted: Any) -> bool:
    if isinstance(found, dict) and isinstance(wanted, dict):
        return all(_contains(found.get(key), value) for key, value in wanted.items())
    return bool(found == wanted)


def pointer_to(document: Object, edit: Edit) -> str:
    """Return the JSON pointer of the edit's field in this document."""
    pointer = ""
    for step in edit.path:
        names = _names(document) if isinstance(document, list) else None
        pointer += f"/{step if names is None else names.index(step) if step in names else edit.position}"
        document = value_at(document, [step])
    return pointer


def diff_of(edits: Iterable[Edit]) -> list[str]:
    """Return one line for each field. Of a list or a text, only the items or the lines that differ are shown."""
    changes: dict[str, list[str]] = {}
    for edit in edits:
        before, after = _items(edit.before), _items(edit.after)
        removed = [f"- {each}" for each in before if each not in after]
        changes.setdefault(edit.field, []).extend(
            [*removed, *(f"+ {each}" for each in after if each not in before)]
        )
    return [f"{field}: {' '.join(lines)}" for field, lines in changes.items()]


def _items(value: Any) -> list[str]:
    if isinstance(value, list):
        return [line for each in value for line in _items(each)]
    if isinstance(value, str):
        return [line.strip() for line in value.splitlines()]
    return [] if value is None else [json.dumps(value, separators=(",", ":"))]
