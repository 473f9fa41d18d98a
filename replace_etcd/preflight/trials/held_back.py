"""Creates the survivors' pods that an unfinished replacement in place holds back, before the members are asked.

Without these survivors there may be no quorum, and the preflight would refuse to continue.
"""

from contextlib import suppress

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.edits.patches import UNFENCED
from replace_etcd.kubernetes.edits.stopped_pod import has_finalizer
from replace_etcd.kubernetes.held_back_pods import create_held_back_pods, held_back
from replace_etcd.models.errors import NotYet
from replace_etcd.models.plan import Check
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Manifest, Unfinished
from replace_etcd.record.unfinished_replacement import bring_back_survivors, readable_record
from replace_etcd.steps.step import report_progress

NAME = "pods that are held back"
READY_SECONDS = 30.0


async def bring_back_held_back(
    attempt: PreflightAttempt, manifest: Manifest, unfinished: Unfinished
) -> list[Check]:
    """Create the held-back pods and wait for them. Do nothing in a dry run, or if another run has the record."""
    tools = attempt.tools
    waiting = held_back(manifest.stateful_set, manifest.pods)
    if attempt.request.dry_run or not waiting:
        return []
    if unfinished.target:
        creation = await bring_back_survivors(tools, unfinished.target)
    elif any(map(has_finalizer, manifest.pods.values())) and not await readable_record(
        tools, attempt.namespace
    ):
        creation = await create_held_back_pods(
            tools, UNFENCED, attempt.namespace, manifest.name, among=waiting, revisions={}
        )
    else:
        return []
    for name in creation.created:
        report_progress(f"waiting until pod {name} is Ready")
        with suppress(NotYet):  # the diagnosis explains a pod that stays unready
            await tools.cluster.wait_for(
                POD,
                name,
                attempt.namespace,
                lambda pod: pod is not None and pod.is_ready,
                seconds=READY_SECONDS,
            )
    return [Check.warn(NAME, str(creation))] if str(creation) else []
