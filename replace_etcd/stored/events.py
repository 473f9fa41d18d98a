"""Upgrades an audit event, whether it comes from the database or from an imported history."""

import re
from typing import Any

from replace_etcd.models import changed
from replace_etcd.models.audit import AuditEvent, EventKind
from replace_etcd.models.drill import DrillResult
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.janitor import Restored
from replace_etcd.models.kept_data import KeptDirectory
from replace_etcd.models.plan import Check, Plan
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.result import ReplacementResult, Step
from replace_etcd.models.situation import Situation
from replace_etcd.stored.shapes import upgraded, with_upgraded_fields
from replace_etcd.stored.twins import without_twins

DATA: dict[str, Any] = {
    "plan": Plan,
    "situation": Situation,
    "result": ReplacementResult,
    "found": Restored,
    "drill": DrillResult,
}
"""The models in the data of an event."""
EVIDENCE: dict[str, Any] = {"target": RecoveryTarget, "diagnosis": EtcdDiagnosis, "checks": list[Check]}
"""The models that are read from the evidence of a step."""
KEPT_AS_LEFTOVER = re.compile(r"(.+?) on .+ may have writes that the cluster never had, so it stays")


def upgraded_event(event: AuditEvent) -> AuditEvent:
    """Return the event with its data in the present shape."""
    data = without_twins(event.data)
    if event.kind is not EventKind.STEP:
        return changed(event, data=with_upgraded_fields(DATA, data))
    step = upgraded(Step, data)
    if evidence := step.get("evidence"):
        step["evidence"] = with_upgraded_fields(EVIDENCE, evidence)
        if step.get("name") == "clean_data_directory" and (kept := _kept_by_wipe(evidence, event.replica)):
            step["evidence"]["kept"] = kept
    return changed(event, data=step)


def _kept_by_wipe(evidence: dict[str, Any], replica: str | None) -> list[dict[str, Any]]:
    """Releases 0.4.0 and 0.5.0 report the data that the wipe has set aside as a leftover."""
    paths = [found[1] for left in evidence.get("left", []) if (found := KEPT_AS_LEFTOVER.match(left))]
    return [KeptDirectory(pod=replica or "", path=path).model_dump(mode="json") for path in paths]
