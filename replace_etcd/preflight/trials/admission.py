"""Dry runs of the Pods that a run creates, which also find the resources that those Pods have to request."""

from collections.abc import Callable
from functools import partial

from replace_etcd.etcd.start_script import is_behind_script
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.objects import ConfigMap, Object, Pod
from replace_etcd.kubernetes.pods.client_pod import client_pod
from replace_etcd.kubernetes.pods.gated_pod import GatedPod
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.pods.trial_pod import can_mount_volume, trial_pod
from replace_etcd.kubernetes.pods.utility_image import NOT_ADMITTED, smallest_admitted
from replace_etcd.kubernetes.pods.utility_pod import utility_pod
from replace_etcd.kubernetes.pods.wrapper import Programs, Wrapper
from replace_etcd.models.errors import Conflict, ReplacementError
from replace_etcd.models.plan import SNAPSHOT, Check, Verdict
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight.attempt import PreflightAttempt
from replace_etcd.preflight.facts import Judged, Manifest
from replace_etcd.preflight.procedure import PlannedProcedure
from replace_etcd.settings import Settings
from replace_etcd.snapshot.room import why_snapshot_exceeds_limit, with_room

ADMISSION = "admission of the utility Pod"
PREFERRED = 0
LAST = -1
"""Indexes into `GatedPod.manifests()`, the learner Pod's variants. The last is tried if the first is refused."""
ANY_WRAPPER = Wrapper(Programs("/usr/local/bin/etcd", (), "/usr/local/bin"), "dry-run", [], "0")


async def admit_own_pods(
    attempt: PreflightAttempt,
    manifest: Manifest,
    procedure: PlannedProcedure,
    target: ReplacementTarget,
    *,
    joins_only: bool,
) -> Judged[ReplacementTarget]:
    """Return the target with the smallest resources for which the API server admits every Pod that the run creates."""
    failed_pod = manifest.pods[target.replica]

    def is_excused(refusal: str) -> bool:
        return procedure.excuses_refusal(refusal, failed_pod)

    async def dry_run(
        pods: Callable[[ReplacementTarget], list[Pod]],
    ) -> tuple[ReplacementTarget, str, list[Check]]:
        seen = list[Pod]()
        admitted, refusal = await with_smallest_resources(
            attempt, manifest, target, pods, is_excused, note_admitted=seen.append
        )
        return admitted, refusal, _check_room(attempt.settings, target, seen)

    for arrangement in (PREFERRED, LAST) if target.procedure.runs_learner_pod else (PREFERRED,):
        pods = partial(_pods_of_run, attempt.settings, manifest, arrangement, joins_only=joins_only)
        admitted, refusal, no_room = await dry_run(pods)
        if not refusal:
            if no_room:  # the limit may be only a default
                larger, refusal, still_no_room = await dry_run(partial(_pods_with_room, pods))
                if refusal or still_no_room:
                    return Judged(admitted, no_room)
                admitted = _with_room(larger)
            names = ", ".join(pod.name for pod in pods(admitted))
            return Judged(admitted, [Check.ok(ADMISSION, f"admitted in a dry run: {names}")] if names else [])
    # After the wipe, these Pods may already exist and use up the quota that the dry run needs.
    verdict = Verdict.WARN if joins_only else Verdict.REFUSE
    return Judged(admitted, [Check.of(ADMISSION, verdict, f"refused in a dry run: {refusal}", NOT_ADMITTED)])


def _with_room(target: ReplacementTarget) -> ReplacementTarget:
    return target.model_copy(update={"resources": with_room(target.resources, target.database_bytes)})


def _pods_with_room(pods: Callable[[ReplacementTarget], list[Pod]], target: ReplacementTarget) -> list[Pod]:
    return pods(_with_room(target))


def _check_room(settings: Settings, target: ReplacementTarget, admitted: list[Pod]) -> list[Check]:
    """Refuse a snapshot that exceeds a Pod's storage limit. `admitted` may repeat a Pod; its last entry counts."""
    if settings.snapshot_dir is None or target.is_removed:
        return []
    pods = {pod.name: pod for pod in admitted}.values()
    failures = filter(None, (why_snapshot_exceeds_limit(pod, target.database_bytes) for pod in pods))
    return [Check.refuse(SNAPSHOT, each.statements, each.remedies[0].then_start_again()) for each in failures]


async def with_smallest_resources(
    attempt: PreflightAttempt,
    manifest: Manifest,
    target: ReplacementTarget,
    pods: Callable[[ReplacementTarget], list[Pod]],
    is_excused: Callable[[str], bool],
    *,
    note_admitted: Callable[[Pod], None] = lambda _: None,
) -> tuple[ReplacementTarget, str]:
    """Return the target with the smallest resources that admit its `pods`, and the refusal if no resources do."""

    async def first_refusal(resources: Object) -> str:
        for pod in pods(target.model_copy(update={"resources": resources})):
            try:
                note_admitted(await attempt.tools.cluster.create(POD, pod, attempt.namespace, dry_run=True))
            except Conflict:  # admitted, but the Pod already exists; the steps delete or reuse it
                continue
            except ReplacementError as error:
                attempt.raise_if_transient(error)
                if not is_excused(str(error)):
                    return str(error)
        return ""

    resources, refusal = await smallest_admitted(
        manifest.stateful_set.template, manifest.etcd_container, first_refusal
    )
    return target.model_copy(update={"resources": resources}), refusal


def _pods_of_run(
    settings: Settings, manifest: Manifest, arrangement: int, target: ReplacementTarget, *, joins_only: bool
) -> list[Pod]:
    """Return the manifests of the Pods that the steps create. The preflight's optional trial Pod is not included."""
    pods = []
    if target.procedure.runs_learner_pod:  # on a new volume, that Pod starts only after the removal
        own = new_pod(manifest.stateful_set, target.replica)
        stopped = manifest.pods[target.replica].with_fields({"status": {"phase": "Failed"}})
        on_own_claim = target.model_copy(update={"volume_to_leave": ""})
        has_script = target.has_start_scripts or is_behind_script(own.container_spec(target.container))
        wrapper = ANY_WRAPPER if has_script else None
        gated = GatedPod(own, stopped, on_own_claim, settings, "dry-run", 0, wrapper=wrapper)
        pods.append(gated.manifests()[arrangement])
    if not (target.has_one_pod or joins_only):
        pods.append(utility_pod(target, settings, "dry-run", 0))
    if target.client_secret:
        record = ConfigMap({"metadata": {"name": settings.record, "uid": "dry-run"}})
        pods.append(client_pod(target, settings, record))
    if target.keeps_old_data and can_mount_volume(target):
        pods.append(trial_pod(target, settings))
    return pods
