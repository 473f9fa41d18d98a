"""The fields that objects of every kind have: metadata and conditions."""

from typing import Self

from replace_etcd.kubernetes.objects.view import (
    Object,
    View,
    exists,
    flag,
    many,
    mapping,
    number,
    optional,
    raw,
    text,
    texts,
    time,
)


class Reference(View):
    """Names another object."""

    kind = text("kind")
    namespace = text("namespace")
    name = text("name")
    uid = text("uid")
    field_path = text("fieldPath")
    """In an Event about one container, that container, such as `spec.containers{etcd}`."""


class OwnerReference(View):
    """Names an object whose deletion also deletes the owned object."""

    api_version = text("apiVersion")
    kind = text("kind")
    name = text("name")
    uid = text("uid")
    is_controller = flag("controller")


class ManagedFields(View):
    """The fields that one manager has written, and the time of that manager's last write."""

    manager = text("manager")
    operation = text("operation")
    subresource = text("subresource")
    timestamp = text("time")
    written_at = time("time")
    fields = raw("fieldsV1")


class StatusCondition(View):
    """An entry of `status.conditions`."""

    type = text("type")
    status = text("status")
    reason = text("reason")
    message = text("message")
    last_transition_time = text("lastTransitionTime")
    changed_at = time("lastTransitionTime")

    @property
    def is_true(self) -> bool:
        """False also if the condition is `Unknown` or missing."""
        return self.status == "True"


class Resource(View):
    """An object of any kind. The items of a list have no `api_version` and no `kind`."""

    api_version = text("apiVersion")
    kind = text("kind")
    metadata = raw("metadata")
    spec = raw("spec")
    name = text("metadata.name")
    name_prefix = text("metadata.generateName")
    namespace = text("metadata.namespace")
    uid = text("metadata.uid")
    resource_version = text("metadata.resourceVersion")
    generation = number("metadata.generation")
    labels = mapping("metadata.labels")
    annotations = mapping("metadata.annotations")
    finalizers = texts("metadata.finalizers")
    owners = many(OwnerReference, "metadata.ownerReferences")
    managed_fields = many(ManagedFields, "metadata.managedFields")
    creation_timestamp = text("metadata.creationTimestamp")
    created_at = time("metadata.creationTimestamp")
    deletion_timestamp = text("metadata.deletionTimestamp")
    deletion_due_at = time("metadata.deletionTimestamp")
    is_terminating = exists("metadata.deletionTimestamp")
    deletion_grace_seconds = optional(int, "metadata.deletionGracePeriodSeconds")
    conditions = many(StatusCondition, "status.conditions")

    @property
    def controller(self) -> OwnerReference | None:
        """The owner that would create the object again."""
        return next((owner for owner in self.owners if owner.is_controller), None)

    def condition(self, name: str) -> StatusCondition:
        """Return the condition of this type; empty if the object does not report it."""
        return next((condition for condition in self.conditions if condition.type == name), StatusCondition())

    def spec_fields(self, *names: str) -> Object:
        """Return those of these fields of the spec that are set, to copy them into a manifest."""
        return View(self.spec).only(*names)

    def with_metadata(self, fields: Object) -> Self:
        """Return a copy in which these fields of the metadata are replaced."""
        return self.with_fields({"metadata": self.metadata | fields})

    def with_spec(self, fields: Object) -> Self:
        """Return a copy in which these fields of the spec are replaced."""
        return self.with_fields({"spec": self.spec | fields})
