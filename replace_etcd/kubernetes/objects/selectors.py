"""Selectors of labels and nodes, and the rules by which a pod chooses its node."""

from replace_etcd.kubernetes.objects.view import View, many, mapping, number, optional, raw, text, texts


class Requirement(View):
    """An expression of a selector."""

    key = text("key")
    operator = text("operator")
    operands = texts("values")


class LabelSelector(View):
    """An empty selector selects every object."""

    labels = mapping("matchLabels")
    expressions = many(Requirement, "matchExpressions")


class NodeSelectorTerm(View):
    """Requirements that a node has to meet together."""

    expressions = many(Requirement, "matchExpressions")
    fields = many(Requirement, "matchFields")


class NodeSelector(View):
    """Selects the nodes that meet at least one term."""

    terms = many(NodeSelectorTerm, "nodeSelectorTerms")


class PodSelection(View):
    """The fields that an affinity term and a spread constraint share."""

    topology_key = text("topologyKey")
    selector = optional(LabelSelector, "labelSelector")
    match_label_keys = texts("matchLabelKeys")


class AffinityTerm(PodSelection):
    """Selects the pods beside which a pod must run, or must not run."""

    namespaces = texts("namespaces")
    namespace_selector = optional(LabelSelector, "namespaceSelector")
    mismatch_label_keys = texts("mismatchLabelKeys")


class SpreadConstraint(PodSelection):
    """An entry of `topologySpreadConstraints`."""

    max_skew = number("maxSkew")
    min_domains = number("minDomains", 1)
    when_unsatisfiable = text("whenUnsatisfiable")
    node_affinity_policy = text("nodeAffinityPolicy", "Honor")
    node_taints_policy = text("nodeTaintsPolicy", "Ignore")


class Affinity(View):
    """A pod's affinity. Only the required rules are interpreted, as by the scheduler's filters."""

    node_affinity = raw("nodeAffinity")
    required_nodes = optional(NodeSelector, "nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution")
    required_pods = many(AffinityTerm, "podAffinity.requiredDuringSchedulingIgnoredDuringExecution")
    excluded_pods = many(AffinityTerm, "podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution")

    @property
    def node_terms(self) -> list[NodeSelectorTerm]:
        """The terms of the required node affinity; none if the pod may run on any node."""
        return self.required_nodes.terms if self.required_nodes else []


class Toleration(View):
    """Lets a pod run on a node with a taint."""

    key = text("key")
    operator = text("operator")
    value = text("value")
    effect = text("effect")
