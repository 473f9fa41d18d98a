"""Finding the user cluster of an alert from its labels, and from the titles that Alertmanager writes."""

import pytest

from replace_etcd.api.alert_subject import (
    LabelNames,
    NotAboutEtcd,
    Subject,
    subject_of_labels,
    subject_of_title,
)

NAMES = LabelNames("user_cluster", "pod", "kube-etcd")
SCRAPED = "kube-state-metrics observability/main"


@pytest.mark.parametrize(
    ("labels", "replica"),
    [
        ({"alertname": "KubePodNotReady", "pod": "kube-etcd-2"}, "kube-etcd-2"),
        (
            {
                "alertname": "KubePodNotReady",
                "pod": "exporter-5f6d7c8b9-x2x4z",
                "exported_pod": "kube-etcd-2",
            },
            "kube-etcd-2",
        ),
        ({"alertname": "etcdNoLeader", "pod": "kube-etcd-0"}, None),  # the reporting member is alive
        ({"alertname": "etcdInsufficientMembers", "job": "metrics-of-members"}, None),
        ({"alertname": "TargetDown", "job": "kube-etcd"}, None),
        ({"alertname": "KubePersistentVolumeFillingUp", "persistentvolumeclaim": "data-kube-etcd-1"}, None),
    ],
)
def test_namespace_identifies_the_user_cluster(labels: dict[str, str], replica: str | None) -> None:
    assert subject_of_labels(labels | {"namespace": "berlin"}, NAMES) == Subject("berlin", replica)


@pytest.mark.parametrize(
    "labels",
    [
        {"alertname": "etcdNoLeader", "pod": "kamaji-etcd-0"},
        {"alertname": "KubeStatefulSetReplicasMismatch", "statefulset": "kamaji-etcd"},
    ],
)
def test_non_default_stateful_set_is_named(labels: dict[str, str]) -> None:
    subject = subject_of_labels(labels | {"namespace": "berlin"}, NAMES)
    assert subject == Subject("berlin", stateful_set="kamaji-etcd")


@pytest.mark.parametrize(
    ("labels", "why"),
    [
        (
            {"namespace": "berlin", "alertname": "KubePodNotReady", "pod": "kube-apiserver-0"},
            "kube-apiserver-0",
        ),
        ({"namespace": "berlin", "alertname": "KubeAPIDown", "job": "apiserver"}, "names an etcd"),
        (
            {"namespace": "kube-system", "alertname": "etcdMembersDown"},
            "kube-system is not expected to have an etcd",
        ),
        ({"alertname": "etcdMembersDown"}, "no label user_cluster"),
        ({"user_cluster": "berlin", "pod": "kube-scheduler-0"}, "kube-scheduler-0"),
    ],
)
def test_alert_that_is_not_about_etcd_is_ignored(labels: dict[str, str], why: str) -> None:
    with pytest.raises(NotAboutEtcd, match=why):
        subject_of_labels(labels, NAMES)


def test_user_cluster_label_is_sufficient() -> None:
    labels = {"user_cluster": "berlin", "namespace": "observability", "alertname": "MemberLost"}
    assert subject_of_labels(labels, NAMES) == Subject("berlin")


@pytest.mark.parametrize(
    ("title", "replica"),
    [
        ("[FIRING:3] berlin (observability/main critical)", None),
        (f"[FIRING:2] KubePodNotReady berlin ({SCRAPED} warning)", None),
        ("[FIRING:1] etcdInsufficientMembers berlin (kube-etcd observability/main critical)", None),
        (f"[FIRING:1] KubePodNotReady berlin kube-etcd-2 ({SCRAPED} warning)", "kube-etcd-2"),
        (
            "[FIRING:1] KubePodNotReady kube-state-metrics (berlin kube-etcd-2 observability/main)",
            "kube-etcd-2",
        ),
        (
            "[FIRING:1] etcdNoLeader kube-etcd (metrics 10.0.0.7:2381 berlin kube-etcd-0 observability/main)",
            None,
        ),
        ("[FIRING:1] etcdMembersDown europe (kube-etcd berlin observability/main critical)", None),
        ("[FIRING:1] europe (KubePodNotReady kube-state-metrics berlin kube-etcd-2 critical)", "kube-etcd-2"),
        ("[FIRING:1] europe (etcdNoLeader kube-etcd berlin kube-etcd-0 critical)", None),
        ("[RESOLVED] TargetDown berlin (kube-etcd observability/main warning)", None),
    ],
)
def test_alertmanager_title_is_parsed(title: str, replica: str | None) -> None:
    assert subject_of_title(title, "kube-etcd") == Subject("berlin", replica)


@pytest.mark.parametrize(
    ("title", "why"),
    [
        ("[FIRING:4] etcdMembersDown (kube-etcd observability/main critical)", "group_by: .namespace"),
        ("[FIRING:4] etcdMembersDown berlin paris (kube-etcd)", "more than one"),
        (f"[FIRING:1] KubePodNotReady berlin ({SCRAPED} kube-scheduler-0)", "kube-scheduler-0"),
        (f"[FIRING:1] KubeAPIDown berlin ({SCRAPED})", "KubeAPIDown"),
        ("the disk of a printer is full", "names no namespace"),
    ],
)
def test_unusable_title_is_reported_with_what_it_lacks(title: str, why: str) -> None:
    with pytest.raises(NotAboutEtcd, match=why):
        subject_of_title(title, "kube-etcd")
