"""StatefulSets with their revisions, and the other workloads, which may be etcd's clients."""

from typing import Self

from replace_etcd.kubernetes.objects.pod import PodTemplate
from replace_etcd.kubernetes.objects.resource import Resource
from replace_etcd.kubernetes.objects.selectors import LabelSelector
from replace_etcd.kubernetes.objects.storage import Claim
from replace_etcd.kubernetes.objects.view import (
    View,
    exists,
    many,
    number,
    number_or_text,
    one,
    optional,
    raw,
    text,
)


class Workload(Resource):
    """A Deployment, a DaemonSet or a StatefulSet."""

    replicas = number("spec.replicas", 1)
    observed_generation = number("status.observedGeneration")
    ready_replicas = number("status.readyReplicas")
    selector = one(LabelSelector, "spec.selector")
    template = one(PodTemplate, "spec.template")


class CronJob(Workload):
    """A workload whose pod template lies in the template of its Jobs."""

    template = one(PodTemplate, "spec.jobTemplate.spec.template")


class UpdateStrategy(View):
    """`partition` is the number of pods, counted from the first pod, that a rollout does not update."""

    type = text("type")
    has_rolling_update = exists("rollingUpdate")
    partition = number("rollingUpdate.partition")
    max_unavailable = number_or_text("rollingUpdate.maxUnavailable")


class StatefulSet(Workload):
    """`update_revision` is the revision of the template, and `current_revision` that of the last complete rollout."""

    service_name = text("spec.serviceName")
    first_ordinal = number("spec.ordinals.start")
    pod_management_policy = text("spec.podManagementPolicy", "OrderedReady")
    update_strategy = one(UpdateStrategy, "spec.updateStrategy")
    claim_templates = many(Claim, "spec.volumeClaimTemplates")
    claim_policy_when_scaled = text("spec.persistentVolumeClaimRetentionPolicy.whenScaled", "Retain")
    current_revision = optional(str, "status.currentRevision")
    update_revision = optional(str, "status.updateRevision")
    current_replicas = number("status.currentReplicas")

    @property
    def is_ordered(self) -> bool:
        """Whether the controller creates a pod only when the pods before that pod are Ready."""
        return self.pod_management_policy == "OrderedReady"

    @property
    def first_pod(self) -> str:
        """The name of the first pod."""
        return f"{self.name}-{self.first_ordinal}"

    @property
    def pod_names(self) -> list[str]:
        """The names of the pods, whether they exist or not."""
        return [f"{self.name}-{self.first_ordinal + position}" for position in range(self.replicas)]

    def claim_names(self, pod: str) -> list[str]:
        """Return the names of the claims that the controller creates for a pod."""
        return [f"{template.name}-{pod}" for template in self.claim_templates]

    def with_template(self, template: PodTemplate) -> Self:
        """Return a copy with this pod template."""
        return self.with_spec({"template": template.json})


class ControllerRevision(Resource):
    """A pod template that a StatefulSet has had, stored as a strategic merge patch."""

    number = number("revision")
    _patch = raw("data.spec.template")

    @property
    def template(self) -> PodTemplate:
        """The pod template, without the patch's directive."""
        return PodTemplate({key: value for key, value in self._patch.items() if key != "$patch"})
