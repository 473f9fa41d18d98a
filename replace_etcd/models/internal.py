"""Fields with the structured values from which the released strings are rendered.

Temporal and the audit store them, under aliases that begin with `typed_`. They are left out of `--json` and of the HTTP
API, so that no program comes to depend on them. Only the audit's export as JSON Lines has them, because its hashes have
to be reproducible.
"""

from typing import Annotated, Any, TypeVar

from pydantic import Field
from pydantic.json_schema import SkipJsonSchema

T = TypeVar("T")
Internal = Annotated[T, Field(exclude_if=lambda value: not value), SkipJsonSchema()]
"""The annotation of such a field. Its alias has to be listed in `NAMES`."""
Excerpt = tuple[int, int]
"""Two offsets into a released text: the start of its prose, and the start of its first command or else its end.

An output that shortens or wraps the text shows only this range, so it never breaks a command. The offsets are stored
where the structured values cannot be: a fleet's rows have no room, and every release has to read the record."""
NAMES = frozenset(
    {
        "typed_advice",
        "typed_afterwards",
        "typed_alternatives",
        "typed_brief_cautions",
        "typed_commands",
        "typed_departed",
        "typed_excerpt",
        "typed_failure",
        "typed_good_news",
        "typed_has_ended",
        "typed_has_unread_list",
        "typed_news",
        "typed_hold",
        "typed_impact",
        "typed_is_idle",
        "typed_is_in_doubt",
        "typed_is_only_counted",
        "typed_is_rollback",
        "typed_is_worker",
        "typed_leaves_changes",
        "typed_left",
        "typed_own_remedy",
        "typed_remedy",
        "typed_sentence",
        "typed_state",
        "typed_statements",
        "typed_user_cluster",
        "typed_volume",
        "typed_words",
        "typed_workload",
        "typed_writes",
    }
)


def without_internal_fields(document: Any) -> Any:
    """Return a JSON document without its internal fields, at any depth."""
    if isinstance(document, dict):
        return {name: without_internal_fields(value) for name, value in document.items() if name not in NAMES}
    if isinstance(document, list):
        return [without_internal_fields(each) for each in document]
    return document
