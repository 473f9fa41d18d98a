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
"""Such a field is stored under an alias, which has to be in `NAMES`."""
Excerpt = tuple[int, int]
"""Where the prose of a released text begins, and where its first command begins or the text ends.

A place that shortens or wraps the text shows only this part. The two numbers stand in for the values where those have
no room, as in the rows of thousands of replicas, or must not be, as in the record, which every release has to read."""
NAMES = frozenset(
    {
        "typed_advice",
        "typed_afterwards",
        "typed_alternatives",
        "typed_brief_cautions",
        "typed_commands",
        "typed_excerpt",
        "typed_failure",
        "typed_good_news",
        "typed_has_ended",
        "typed_news",
        "typed_hold",
        "typed_impact",
        "typed_is_idle",
        "typed_is_in_doubt",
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
    """Return a JSON document as other programs get it."""
    if isinstance(document, dict):
        return {name: without_internal_fields(value) for name, value in document.items() if name not in NAMES}
    if isinstance(document, list):
        return [without_internal_fields(each) for each in document]
    return document
