"""For each cause that lies in the pod template, the least change of the template that cures it. No I/O.

A change says nothing about restarts: `repairs.py` decides which pods may get the new template, and in which order.
"""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.etcd_messages import Trouble
from replace_etcd.diagnosis.images import image_for_data, release_of_data, repository_and_tag
from replace_etcd.diagnosis.pod import Finding
from replace_etcd.diagnosis.process import failed_probe
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.edits.stateful_set import revision_of
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.charts import MOVED, Setting, successors
from replace_etcd.kubernetes.shapes.disaster_recovery import may_be_on, off_in, without_option
from replace_etcd.kubernetes.shapes.hosted_etcd import has_config_file
from replace_etcd.kubernetes.shapes.pod_template import container_in
from replace_etcd.models.commands import Command, Kubectl
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.observation.value import MemberEvidence

MEBIBYTE = 2**20
LEAST_MEMORY = 1024 * MEBIBYTE
"""The lowest memory limit that is suggested, because doubling a limit that is far too low does not help."""
OF_THE_START = (Cause.CONFIGURATION, Cause.CONTAINER, Cause.INIT_CONTAINER)
MAY_BE_OF_THE_TEMPLATE = (*OF_THE_START, Cause.IMAGE, Cause.UNSCHEDULABLE, Cause.VOLUME, Cause.CERTIFICATE)
OF_THE_DISK = (Trouble.DISK_ERROR, Trouble.DATA_LOCKED, Trouble.READ_ONLY_VOLUME)
SYSTEM_TAINTS = ("node.kubernetes.io/", "node.cloudprovider.kubernetes.io/")
OF_PROBES = {probes.LIVENESS: Setting.LIVENESS_PROBE, probes.STARTUP: Setting.STARTUP_PROBE}
_UNKNOWN_FLAG = re.compile(r"flag provided but not defined: -+([\w-]+)")


@dataclass(frozen=True)
class Change:
    """A change of the pod template, or of a ConfigMap that the template names."""

    sentence: str
    pod_spec: Object = field(default_factory=dict)
    """A strategic merge patch of the template's spec."""
    commands: Sequence[Command] = ()
    """What such a patch cannot express. These commands run after rollouts have been stopped."""
    settings: Mapping[Setting, str] = field(default_factory=dict)

    @property
    def is_by_hand(self) -> bool:
        """Whether a command opens an editor, so that it is not known what the person changes."""
        return any(isinstance(each, Kubectl) and each.words[0] == "edit" for each in self.commands)

    @property
    def is_made(self) -> bool:
        """Whether the template has the change already, so that only the pod is out of date."""
        return not self.pod_spec and not self.commands


ALREADY_MADE = Change("the pod template has been changed since the pod was created, so create the pod again")


@dataclass(frozen=True)
class Templates:
    """The StatefulSet with the pod templates that it has had."""

    stateful_set: Object
    revisions: Sequence[Object] = ()
    """The ControllerRevisions, the newest first; empty if they were not read."""
    serving: Sequence[MemberEvidence] = ()

    @property
    def spec(self) -> Object:
        """The spec of the present template."""
        return dict(self.stateful_set["spec"]["template"]["spec"])


def change_for(finding: Finding, member: MemberEvidence, templates: Templates) -> Change | None:
    """Return the change that cures a member's failure; None if the cause is not in the template."""
    if member.pod is None:
        return None
    if finding.cause is Cause.OUT_OF_MEMORY:
        return _more_memory(member, member.pod, templates)
    if finding.cause is Cause.PROBE:
        return without_probe(failed_probe(member), member, templates)
    if finding.trouble is Trouble.VERSION:
        return _release_for_data(member, member.pod, templates)
    if finding.cause is Cause.UNSCHEDULABLE and member.node and member.node.taints:
        return _toleration(member.node.taints, templates)
    return _earlier_template(finding, member.pod, templates) or _correction(finding, member, templates)


def of_container(name: str, **fields: object) -> Object:
    """Return the patch of a pod spec that merges fields into one container; None removes a field."""
    return {"containers": [{"name": name, **fields}]}


def without_probe(probe: str, member: MemberEvidence, templates: Templates) -> Change:
    """Return the removal of a probe that restarts a sound member."""
    wanted = container_in(templates.spec, member.container).get(probe)
    pod = member.pod
    if pod and _is_outdated(pod, templates) and wanted != member.own_container.get(probe):
        return ALREADY_MADE
    return Change(
        f"remove the {probe} so that the member can start",
        of_container(member.container, **{probe: None}),
        settings={OF_PROBES[probe]: ""},
    )


def _more_memory(member: MemberEvidence, pod: Object, templates: Templates) -> Change | None:
    """Without a limit it is the node that has run out of memory. A request keeps the pod schedulable where it is."""
    own = member.own_container
    if not (limit := _memory_limit(own)):
        return None
    wanted = container_in(templates.spec, member.container)
    if _is_outdated(pod, templates) and (_memory_limit(wanted) or math.inf) > limit:
        return ALREADY_MADE
    earlier = [_memory_limit(each) for each in _earlier_containers(member.container, templates)]
    higher = f"{math.ceil(max(2 * limit, LEAST_MEMORY, *earlier) / MEBIBYTE)}Mi"
    resources: Object = {"limits": {"memory": higher}}
    if "memory" not in ((wanted.get("resources") or {}).get("requests") or {}):
        resources["requests"] = {"memory": own["resources"]["limits"]["memory"]}
    return Change(
        f"raise the memory limit from {own['resources']['limits']['memory']} to {higher}",
        of_container(member.container, resources=resources),
        settings={Setting.MEMORY: higher},
    )


def _memory_limit(container: Object) -> int:
    return int(quantity(((container.get("resources") or {}).get("limits") or {}).get("memory", 0)))


def _release_for_data(member: MemberEvidence, pod: Object, templates: Templates) -> Change:
    """etcd does not open the data of a later minor release, so a rollback of the image stops every member."""
    own = member.own_container.get("image", "")
    if _is_outdated(pod, templates) and container_in(templates.spec, member.container).get("image") != own:
        return ALREADY_MADE
    serving = [each.own_container for each in templates.serving if each.own_container]
    have_run = [
        each.get("image", "") for each in (*serving, *_earlier_containers(member.container, templates))
    ]
    release = release_of_data(member.logs.current + member.logs.previous)
    why = f"etcd {release} has written the data, and an older release cannot open it" if release else ""
    image = image_for_data(own, release, have_run, member.node.images if member.node else ())
    if image is None:
        sentence = f"{why}: set an image of etcd {release}" if why else "set the image that has run before"
        return Change(sentence, commands=[kubectl.editor(templates.stateful_set)])
    return Change(
        f"{why}: set the image to {image}" if why else f"return to the image {image}",
        of_container(member.container, image=image),
        settings={Setting.IMAGE_TAG: repository_and_tag(image)[1]},
    )


def _toleration(taints: Sequence[str], templates: Templates) -> Change | None:
    """A toleration affects only etcd, unlike the removal of the taint. Kubernetes' own taints report a node's state."""
    pairs = [taint.rsplit(":", 1) for taint in taints if not taint.endswith(":PreferNoSchedule")]
    present = templates.spec.get("tolerations") or []
    missing = [pair for pair in pairs if pair[0] not in {each.get("key") for each in present}]
    if not missing or any(key.startswith(SYSTEM_TAINTS) for key, _ in missing):
        return None
    added = [{"key": key, "operator": "Exists", "effect": effect} for key, effect in missing]
    keys = ", ".join(key for key, _ in missing)
    return Change(
        f"if etcd may stay on that node, let its pods tolerate the taint {keys}",
        {"tolerations": [*present, *added]},
        settings={Setting.TOLERATION: keys},
    )


def _earlier_template(finding: Finding, pod: Object, templates: Templates) -> Change | None:
    """Return to a template that has worked, if the pod has failed since a change of the template."""
    if finding.cause not in MAY_BE_OF_THE_TEMPLATE or finding.trouble in OF_THE_DISK:
        return None
    own = revision_of(pod)
    status = templates.stateful_set.get("status") or {}
    worked = [revision_of(each.pod) for each in templates.serving if each.pod] or [
        status.get("currentRevision", "")
    ]
    if _is_outdated(pod, templates) and (finding.cause in OF_THE_START or own not in worked):
        return ALREADY_MADE
    by_name = {each["metadata"]["name"]: each for each in templates.revisions}
    found = None if own in worked else by_name.get(worked[0])
    if found and own in by_name and _differ_only_in_option(found, by_name[own]):
        found = None
    has_never_run = finding.cause is Cause.CONFIGURATION and not any(
        map(has_config_file, pod["spec"]["containers"])
    )
    if found is None and has_never_run and not templates.serving and own in by_name:
        # Without a readiness probe, a rollout also completes with pods that crash.
        found = next(
            (each for each in templates.revisions if _start_of(each) != _start_of(by_name[own])), None
        )
    if found is None or (
        finding.cause is Cause.IMAGE and own in by_name and _has_same_images(found, by_name[own])
    ):
        return None
    with_option = [each["name"] for each in _spec_of(found)["containers"] if may_be_on(each)]
    return Change(
        f"the pod has failed since a change of the pod template: roll back to revision {found['revision']}",
        off_in(with_option[0]) if with_option else {},
        commands=[kubectl.roll_back(templates.stateful_set, found["revision"])],
    )


def _correction(finding: Finding, member: MemberEvidence, templates: Templates) -> Change | None:
    """Return the change for a pod that has no earlier template to return to."""
    if finding.cause is Cause.IMAGE:
        return _moved_images(member, templates)
    if finding.trouble is Trouble.PERMISSION:
        return _group_for_files(member, templates)
    if finding.cause is not Cause.CONFIGURATION:
        return None
    by_hand = Change(
        "correct the option in the pod template", commands=[kubectl.editor(templates.stateful_set)]
    )
    return _without_unknown_flag(finding, member, templates) or by_hand


def _moved_images(member: MemberEvidence, templates: Templates) -> Change | None:
    patch = successors(templates.spec)
    if not patch:
        has_moved = member.pod and successors(member.pod["spec"]) and _is_outdated(member.pod, templates)
        return ALREADY_MADE if has_moved else None
    moved = {each["name"]: each["image"] for containers in patch.values() for each in containers}
    own = moved.get(member.container)
    return Change(
        f"{MOVED}: use {' and '.join(dict.fromkeys(moved.values()))}",
        patch,
        settings={Setting.IMAGE_REPOSITORY: repository_and_tag(own)[0]} if own else {},
    )


def _group_for_files(member: MemberEvidence, templates: Templates) -> Change | None:
    of_pod = templates.spec.get("securityContext") or {}
    context = of_pod | (container_in(templates.spec, member.container).get("securityContext") or {})
    group = context.get("runAsGroup") or context.get("runAsUser")
    if "fsGroup" in of_pod or not group:
        return None
    return Change(
        f"set fsGroup to {group}, so that the kubelet gives etcd access to the files on its volume",
        {"securityContext": {"fsGroup": group}},
        settings={Setting.FILE_GROUP: str(group)},
    )


def _without_unknown_flag(finding: Finding, member: MemberEvidence, templates: Templates) -> Change | None:
    """Remove a flag that is one argument together with its value, as `--name=value` is."""
    if not (unknown := _UNKNOWN_FLAG.search(finding.text)):
        return None
    names = [each["name"] for each in templates.spec["containers"]]
    base = f"/spec/template/spec/containers/{names.index(member.container)}"
    for part in ("command", "args"):
        words = container_in(templates.spec, member.container).get(part) or []
        for position, word in enumerate(words):
            has_no_further_value = all(each.startswith("-") for each in words[position + 1 : position + 2])
            if re.fullmatch(rf"--?{unknown[1]}(=\S*)?", word) and has_no_further_value:
                removal = kubectl.removal(f"{base}/{part}/{position}", "", word)
                command = kubectl.edit_template(templates.stateful_set, removal)
                return Change(f"remove --{unknown[1]}, which this etcd release lacks", commands=[command])
    return None


def _is_outdated(pod: Object, templates: Templates) -> bool:
    newest = (templates.stateful_set.get("status") or {}).get("updateRevision")
    return bool(newest and revision_of(pod)) and revision_of(pod) != newest


def _spec_of(revision: Object) -> Object:
    return dict(revision["data"]["spec"]["template"]["spec"])


def _earlier_containers(name: str, templates: Templates) -> list[Object]:
    return [
        each
        for revision in templates.revisions
        for each in _spec_of(revision)["containers"]
        if each["name"] == name
    ]


def _containers_of(revision: Object) -> list[Object]:
    return [*(_spec_of(revision).get("initContainers") or []), *_spec_of(revision)["containers"]]


def _start_of(revision: Object) -> list[object]:
    parts = ("image", "command", "args", "env", "envFrom", "volumeMounts")
    return [without_option(each).get(part) for each in _containers_of(revision) for part in parts]


def _differ_only_in_option(one: Object, other: Object) -> bool:
    """Whether the change between two revisions is that of `safe_start`, which makes no pod fail."""
    specs = [_spec_of(one), _spec_of(other)]
    bare = [each | {"containers": [*map(without_option, each["containers"])]} for each in specs]
    return specs[0] != specs[1] and bare[0] == bare[1]


def _has_same_images(one: Object, other: Object) -> bool:
    return [each["image"] for each in _containers_of(one)] == [
        each["image"] for each in _containers_of(other)
    ]
