"""Finds the user cluster and the failed pod that an alert is about, from its labels or from an incident's title.

The alert rules of etcd-mixin and kube-prometheus-stack have no label for the user cluster, so the namespace is used.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from replace_etcd.models.request import DNS_LABEL, ORDINAL_NAME

NAMESPACE = "namespace"
# These labels name what an alert is about, if it names no pod.
OBJECT_LABELS = (
    "alertname",
    "job",
    "service",
    "container",
    "statefulset",
    "persistentvolumeclaim",
    "poddisruptionbudget",
)
# A working member reports the alerts of etcd-mixin (`etcdNoLeader`), so their pod label is not the failed pod.
MEASURED_BY_ETCD = re.compile(r"etcd[A-Z]")
# These alerts are about pods, even if the title names no pod.
ABOUT_PODS = re.compile(r"Kube(Pod|Container|StatefulSet|Pdb|PersistentVolume)|TargetDown")
# Kubernetes reserves the prefix kube- for its own namespaces.
NOT_USER_CLUSTERS = re.compile(r"kube-.*|default")
# Other values in titles: severities, ports, jobs, and ids of members and pods.
NOT_NAMESPACES = re.compile(
    r"critical|error|warning|info|none|page|https?|(https?-)?metrics|apiserver|kubelet|node-exporter"
    r"|[0-9a-f]{16}|[0-9a-f-]{36}"
)
TITLE = re.compile(r"\[(?:FIRING|RESOLVED)[^]]*\] (?P<group>[^(]*)(?:\((?P<common>.*)\))?")
# A pod of a StatefulSet, such as `kube-scheduler-0`, or of a Deployment, such as `coredns-5d78c9869d-x7k2p`.
POD = re.compile(rf"{ORDINAL_NAME}|.*-[a-z0-9]{{8,10}}-[a-z0-9]{{5}}")


class NotAboutEtcd(Exception):
    """The alert is not about the etcd of a user cluster; the message says why."""


@dataclass(frozen=True)
class Subject:
    """What an alert is about: a user cluster and, if the alert names one, the failed pod or only its StatefulSet."""

    user_cluster: str
    replica: str | None = None
    stateful_set: str | None = None


@dataclass(frozen=True)
class LabelNames:
    """The settings that say how to read an alert."""

    user_cluster: str
    replica: str
    """This and `user_cluster` are names of labels, such as `pod`."""
    stateful_set: str
    """Not a label, but the default name of etcd's StatefulSet, such as `kube-etcd`."""


def subject_of_labels(labels: Mapping[str, str], names: LabelNames) -> Subject:
    """Find what an alert is about from its labels; raises `NotAboutEtcd`.

    A dedicated label for the user cluster is trusted. If there is only a namespace, another label must name an etcd.
    """
    own_label = labels.get(names.user_cluster) if names.user_cluster != NAMESPACE else None
    user_cluster = own_label or _user_cluster_by_namespace(labels, names.user_cluster)
    pod = _original(labels, names.replica)
    if pod:
        if not _is_member(pod, names.stateful_set):
            raise NotAboutEtcd(f"it is about {pod}, which is no etcd member")
    elif not own_label and not _names_etcd(labels, names.stateful_set):
        raise NotAboutEtcd("none of its labels names an etcd")
    owner = pod.rpartition("-")[0] if pod else _original(labels, "statefulset") or ""
    return _subject(user_cluster, labels.get("alertname", ""), pod, owner, names.stateful_set)


def subject_of_title(title: str, stateful_set: str) -> Subject:
    """Find what an incident is about from its title; raises `NotAboutEtcd`.

    The title has Alertmanager's default format: the values of the group's labels, then those of the common labels, as
    in `[FIRING:1] user-cluster-1 (KubePodCrashLooping kube-etcd-1 warning)`.
    """
    parts = TITLE.match(title)
    if parts is None:
        raise NotAboutEtcd("its title names no namespace")
    group, common = parts["group"].split(), (parts["common"] or "").split()
    words = group + common
    # The alert's name is the first word in camel case, such as `etcdNoLeader`; Kubernetes' names are lowercase.
    alert = next((word for word in words if re.match(r"[A-Za-z]*[A-Z]", word)), "")
    pod = next((word for word in words if _is_member(word, stateful_set)), None)
    user_cluster = _user_cluster_in(group, common, stateful_set)
    if user_cluster is None:
        raise NotAboutEtcd(
            "its title names no namespace, or more than one: let Alertmanager group by namespace"
            " (group_by: [namespace])"
        )
    # If no word names an etcd, the title may still sum up its pods, as in `KubePodNotReady berlin`. It is rejected if
    # it names another pod, such as `kube-scheduler-0`, or an alert that is not about pods, such as `KubeAPIDown`.
    if not any(_is_etcd(word, stateful_set) for word in words):
        others = [word for word in words if POD.fullmatch(word) and word != user_cluster]
        if others:
            raise NotAboutEtcd(f"it is about {others[0]}, which is no etcd member")
        if alert and not ABOUT_PODS.match(alert):
            raise NotAboutEtcd(f"{alert} is not about an etcd")
    return _subject(user_cluster, alert, pod, pod.rpartition("-")[0] if pod else "", stateful_set)


def _user_cluster_by_namespace(labels: Mapping[str, str], wanted: str) -> str:
    namespace = _original(labels, NAMESPACE)
    if not namespace:
        raise NotAboutEtcd(f"it has no label {wanted}")
    if NOT_USER_CLUSTERS.fullmatch(namespace):
        raise NotAboutEtcd(f"the namespace {namespace} is not expected to have an etcd")
    return namespace


def _original(labels: Mapping[str, str], name: str) -> str | None:
    """The label as the exporter set it; Prometheus adds `exported_` if the scrape target has the same label."""
    return labels.get(f"exported_{name}") or labels.get(name) or None


def _is_member(pod: str, stateful_set: str) -> bool:
    owner = pod.rpartition("-")[0]
    return re.fullmatch(ORDINAL_NAME, pod) is not None and (owner == stateful_set or "etcd" in owner)


def _names_etcd(labels: Mapping[str, str], stateful_set: str) -> bool:
    return any(_is_etcd(_original(labels, name) or "", stateful_set) for name in OBJECT_LABELS)


def _is_etcd(name: str, stateful_set: str) -> bool:
    return "etcd" in name.lower() or stateful_set in name


def _subject(user_cluster: str, alert: str, pod: str | None, owner: str, stateful_set: str) -> Subject:
    """Return the failed pod if the alert names it; otherwise the StatefulSet `owner`, if that is another etcd.

    `KubePodNotReady` for `kube-etcd-2` gives that pod. `etcdNoLeader` from `events-etcd-0` gives only `events-etcd`.
    The default StatefulSet is left out, so that the worker's settings choose it.
    """
    if pod and not MEASURED_BY_ETCD.match(alert):
        return Subject(user_cluster, pod)
    is_other_etcd = owner != stateful_set and "etcd" in owner
    return Subject(user_cluster, stateful_set=owner if is_other_etcd else None)


def _user_cluster_in(group: list[str], common: list[str], stateful_set: str) -> str | None:
    """Find the user cluster among the label values of a title.

    A title has no names of labels, but Alertmanager sorts the common values by those names: `job`, `namespace`, `pod`.
    So the user cluster is `berlin` in each of these:

    - `europe (KubePodNotReady berlin kube-etcd-2)`: the word before a member's pod;
    - `etcdMembersDown europe (kube-etcd berlin critical)`: the word after etcd's job. This rule is only for the common
      values, because the order of the group's values depends on `group_by`;
    - `berlin (observability/main critical)`: otherwise, the group's only value that can be a user cluster.
    """
    for words in (common, group):
        for before, word, after in zip(["", *words], words, [*words[1:], ""], strict=False):
            beside_job = words is common and _is_etcd(before, stateful_set)
            if (beside_job or _is_member(after, stateful_set)) and _may_be_user_cluster(word):
                return word
    names = [word for word in group if _may_be_user_cluster(word)]
    return names[0] if len(names) == 1 else None


def _may_be_user_cluster(word: str) -> bool:
    is_other = "etcd" in word or NOT_NAMESPACES.fullmatch(word) or NOT_USER_CLUSTERS.fullmatch(word)
    return not is_other and re.fullmatch(DNS_LABEL, word) is not None
