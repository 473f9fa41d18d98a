"""The objects that allow or limit something: budgets, quotas and permissions."""

from replace_etcd.kubernetes.objects.resource import Resource
from replace_etcd.kubernetes.objects.selectors import LabelSelector
from replace_etcd.kubernetes.objects.view import View, mapping, number, optional, raw, text, texts


class DisruptionBudget(Resource):
    """A PodDisruptionBudget. Without a selector, a budget selects no pod."""

    selector = optional(LabelSelector, "spec.selector")
    unhealthy_pod_eviction_policy = text("spec.unhealthyPodEvictionPolicy")
    observed_generation = number("status.observedGeneration")
    desired_healthy = number("status.desiredHealthy")


class ResourceQuota(Resource):
    """The limits of a namespace, and its usage."""

    scopes = texts("spec.scopes")
    scope_selector = raw("spec.scopeSelector")
    hard = mapping("status.hard")
    used = mapping("status.used")


class ResourceRule(View):
    """A permission in the answer to a SelfSubjectRulesReview."""

    verbs = texts("verbs")
    api_groups = texts("apiGroups")
    resources = texts("resources")
    resource_names = texts("resourceNames")
