"""Keeps the names that released OpenAPI descriptions gave to schemas. A generated client has a class for each name."""

from typing import Any

RENAMED = {
    "Acted": "AlertResult",
    "AlertsActed": "AlertResults",
    "Answered": "AnswerResponse",
    "Begun": "StartResponse",
    "Claim": "ClaimedVolume",
    "Decision": "ResolveBody",
    "Delivery": "PagerDutyWebhook",
    "Event": "PagerDutyEvent",
    "Incident": "PagerDutyIncident",
    "Pins": "ReplacementTarget",
    "Problem": "ClusterCause",
    "Reason": "ReasonBody",
    "ReplacementRequest": "StartRequest",
    "Story": "ReplacementDetails",
    "Verdict-Input": "ApprovalBody",
    "Verdict-Output": "Verdict",
    "WayOut": "Remedy",
    "replace_etcd__api__state__Replacement": "ReplacementState",
    "replace_etcd__models__survey__Replacement": "Replacement",
}


def released_schemas(schemas: dict[str, Any]) -> dict[str, Any]:
    """Return a deprecated copy of each renamed schema. A generator might make no class for a mere `$ref`."""
    summarised = schemas["SummarisedDetails"]
    required = [name for name in summarised["required"] if name != "summary"]
    details = {"ReplacementDetails": summarised | {"title": "ReplacementDetails", "required": required}}
    known = schemas | details
    return details | {old: known[new] | {"title": old, "deprecated": True} for old, new in RENAMED.items()}
