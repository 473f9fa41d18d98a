"""Runs the preflight's checks on a StatefulSet and its pod template alone, for `discover`, `survey` and `doctor`.

`plan` runs the later checks once it knows the failed pod. Here a pod built from the template takes its place.
A verdict that depends on a file in the image or on another object is not guessed, but returned as a condition.
"""

from contextlib import suppress
from dataclasses import dataclass, replace

from replace_etcd.diagnosis.observation.lookup import confirmed_etcd, hidden_etcd
from replace_etcd.diagnosis.observation.namespace import read_options
from replace_etcd.kubernetes.objects import NotFound, StatefulSet
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.data_directory import locate_data
from replace_etcd.kubernetes.shapes.hosted_etcd import read_etcd
from replace_etcd.kubernetes.shapes.known_shapes import expects_entrypoint, is_on
from replace_etcd.models.data_volume import ClaimedVolume, EmptyDir
from replace_etcd.models.discovery import HostedEtcd
from replace_etcd.models.errors import Forbidden
from replace_etcd.models.failure import as_line
from replace_etcd.models.plan import Check, Verdict, any_refusal
from replace_etcd.models.request import Procedure, ReplacementRequest
from replace_etcd.replacement.preflight import pod_volume
from replace_etcd.replacement.preflight.attempt import PreflightAttempt
from replace_etcd.replacement.preflight.facts import (
    Manifest,
    ReplacedMember,
    ReplicaVolume,
    Resumption,
    Unfinished,
)
from replace_etcd.replacement.preflight.new_member import check_joining, check_probes
from replace_etcd.replacement.preflight.new_pod import check_creation, check_scheduler
from replace_etcd.replacement.preflight.old_pod import check_old_pod
from replace_etcd.replacement.preflight.procedure import PlannedProcedure
from replace_etcd.replacement.preflight.stateful_set import ExaminedObjects, examine_manifest
from replace_etcd.runs.toolbox import Toolbox


@dataclass(frozen=True)
class Judgement:
    """The description of an etcd, with any reason why no member can be replaced, and the checks behind it."""

    etcd: HostedEtcd
    objects: ExaminedObjects


async def describe(
    tools: Toolbox, stateful_set: StatefulSet, may_be_hidden: bool = False
) -> HostedEtcd | None:
    """Describe the etcd of a StatefulSet, with the reason why no member can be replaced; None if it runs no etcd."""
    judged = await judge(tools, stateful_set, may_be_hidden=may_be_hidden)
    return judged.etcd if judged else None


async def judge(
    tools: Toolbox, stateful_set: StatefulSet, *, with_remedy: bool = False, may_be_hidden: bool = False
) -> Judgement | None:
    """Judge a StatefulSet with the preflight's checks of the manifest and the template; None if it does not run etcd.

    Reading the pods of hundreds of StatefulSets is too slow, so pods are read only to confirm a refusal. If the etcd's
    description already has a reason to refuse, the checks run only `with_remedy`. With `may_be_hidden`, a pod is asked
    whether it runs etcd, whatever the manifest shows.
    """
    if (etcd := await (hidden_etcd if may_be_hidden else confirmed_etcd)(tools, stateful_set)) is None:
        return None
    config_maps = await read_options(tools, stateful_set, etcd.container)
    etcd = (
        read_etcd(stateful_set, config_maps, etcd.container)
        if config_maps.found or config_maps.unread
        else None
    ) or etcd
    manifest = replace(
        Manifest.of(stateful_set, tools.settings), container=etcd.container, config_maps=config_maps
    )
    objects = ExaminedObjects(manifest)
    conditions: list[str] = []
    if with_remedy or not etcd.why_not:
        objects, conditions = _with_template(await examine_as_written(tools, manifest, with_pods=False))
    if any_refusal(objects.checks) and not etcd.why_not:
        with suppress(Forbidden):  # the refusal stands: the preflight needs this permission, too
            objects, conditions = _with_template(await examine_as_written(tools, objects.manifest))
    refusals = [check.evidence for check in objects.checks if check.verdict is Verdict.REFUSE]
    verdict = {
        "why_not": etcd.why_not or as_line(*refusals),
        "provided_that": ", and ".join(filter(None, [etcd.provided_that, *conditions])),
    }
    return Judgement(etcd.model_copy(update=verdict), objects)


async def examine_as_written(
    tools: Toolbox, manifest: Manifest, *, with_pods: bool = True
) -> ExaminedObjects:
    """Check the manifest for a request with the default options. The error of a failed read is raised."""
    request = ReplacementRequest(user_cluster=manifest.namespace, procedure=Procedure.AUTO)
    objects = await examine_manifest(
        PreflightAttempt(tools, request), manifest, Unfinished(), with_pods=with_pods
    )
    if objects.error:
        raise objects.error
    return objects


def _with_template(objects: ExaminedObjects) -> tuple[ExaminedObjects, list[str]]:
    """Add the refusals that hold for every member. Also return the conditions that only `plan` can check."""
    if objects.is_fatal:
        return objects, []
    replica = objects.manifest.stateful_set.first_pod
    manifest = objects.manifest.with_pods({replica: new_pod(objects.manifest.stateful_set, replica)})
    volume = _volume_of(manifest, replica)
    checks = _check_template(manifest, objects.procedure, ReplacedMember(replica), volume)
    refusals = [check for check in checks if check.verdict is Verdict.REFUSE]
    return replace(objects, checks=objects.checks + refusals), _conditions(
        manifest, objects.procedure, volume
    )


def _volume_of(manifest: Manifest, replica: str) -> ReplicaVolume:
    with suppress(NotFound):  # `read_etcd` gives that as its reason to refuse
        data = locate_data(manifest.as_started(replica), manifest.container)
        return ReplicaVolume(
            data.data_path,
            data.log_path,
            pod_volume=None if isinstance(data.volume, ClaimedVolume) else data.volume,
        )
    return ReplicaVolume()


def _check_template(
    manifest: Manifest, procedure: PlannedProcedure, replaced: ReplacedMember, volume: ReplicaVolume
) -> list[Check]:
    start = Resumption()
    checks = []
    if volume.pod_volume:
        checks += procedure.check_template_without_claim(volume.pod_volume)
        checks += pod_volume.check_template(manifest, procedure, replaced.replica, volume)
    if isinstance(volume.pod_volume, EmptyDir):
        checks += pod_volume.check_flag_of_empty_dir(
            volume.pod_volume, procedure.original_flag(manifest, Unfinished(), [])
        )
    return [
        *checks,
        check_joining(manifest, procedure, replaced, start, listed=[], statuses={}),
        check_probes(manifest, procedure, {}),
        check_old_pod(manifest, replaced, start, None, None),
        check_creation(manifest, replaced.replica, start, []),
        *check_scheduler(manifest, procedure, manifest.pods[replaced.replica], start),
    ]


def _conditions(manifest: Manifest, procedure: PlannedProcedure, volume: ReplicaVolume) -> list[str]:
    container = manifest.etcd_container
    conditions = procedure.conditions_of_budget()
    if expects_entrypoint(manifest.stateful_set, container) and is_on(container, "start-from-snapshot"):
        conditions.append("the image has no start script that restores a snapshot")
    if volume.pod_volume:
        conditions += procedure.conditions_without_claim()
    if volume.pod_volume and volume.pod_volume.outlives_pod:
        conditions.append(f"no other pod on the node uses the member's directory in {volume.pod_volume}")
    return conditions
