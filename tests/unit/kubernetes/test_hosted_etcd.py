"""The description of an etcd, including who adds a new member, is derived from its StatefulSet alone."""

import pytest

from replace_etcd.kubernetes.objects import ConfigMap, Pod, StatefulSet
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps
from replace_etcd.kubernetes.shapes.hosted_etcd import container_name, is_etcd_pod, is_of_runbook, read_etcd
from replace_etcd.models.discovery import Certificates, DataDirectory, HostedEtcd, JoinMethod
from tests.support.doubles import stateful_sets
from tests.support.doubles.stateful_sets import FLAGS, POD_NAME, stateful_set


def read(made: StatefulSet) -> HostedEtcd:
    etcd = read_etcd(made)
    assert etcd is not None
    return etcd


@pytest.mark.parametrize(
    ("made", "name", "join_method", "evidence"),
    [
        (
            stateful_sets.HYPERSHIFT,
            "HyperShift",
            JoinMethod.OPERATOR,
            ["owner HostedControlPlane tenant (hypershift.openshift.io)", "init container reset-member"],
        ),
        (
            stateful_sets.ETCD_DRUID,
            "Gardener's etcd-druid",
            JoinMethod.OPERATOR,
            ["owner Etcd tenant (druid.gardener.cloud)"],
        ),
        (
            stateful_sets.COZYSTACK,
            "Cozystack's etcd-operator",
            JoinMethod.OPERATOR,
            ["owner EtcdCluster tenant (etcd.aenix.io)"],
        ),
        (stateful_sets.K0SMOTRON, "k0smotron", JoinMethod.IMAGE, ["label app: k0smotron"]),
        (
            stateful_sets.KUBERMATIC,
            "Kubermatic's etcd-launcher",
            JoinMethod.IMAGE,
            ["command /opt/bin/etcd-launcher"],
        ),
        (stateful_sets.BITNAMI, "bitnami/etcd", JoinMethod.IMAGE, ["variable ETCD_ON_K8S"]),
        (stateful_sets.KAMAJI, "Kamaji", JoinMethod.ADDED, ["label app.kubernetes.io/name: kamaji-etcd"]),
        (stateful_sets.KUBECEPTION, "kubeception", JoinMethod.ADDED, ["name kube-etcd"]),
        (stateful_set("db"), "", JoinMethod.ADDED, []),
    ],
)
def test_product_is_recognised_by_its_unique_signs(
    made: StatefulSet, name: str, join_method: JoinMethod, evidence: list[str]
) -> None:
    etcd = read(made)
    assert (etcd.recognised_as, etcd.join_method, etcd.evidence) == (name, join_method, evidence)
    assert etcd.replicas == 3
    assert bool(etcd.own_remedy) == bool(etcd.why_not) == (join_method is JoinMethod.OPERATOR)


def test_description_is_derived_from_the_etcd_flags() -> None:
    flags = [
        "--cert-file=/c/server.crt --key-file=/c/server.key --trusted-ca-file=/c/ca.crt",
        "--peer-cert-file=/c/peer.crt --advertise-client-urls=https://$(POD).db.$(SPACE):2379,https://db:2379",
    ]
    space = {"name": "SPACE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}}
    args = [*FLAGS, *" ".join(flags).split(), "--initial-cluster=$(PEERS)"]
    peers = {"name": "PEERS", "value": "db-0=http://db-0.db:2380,db-1=http://db-1.db:2380"}
    etcd = read(stateful_set("db", command=["etcd"], args=args, env=[POD_NAME, space, peers]))
    assert etcd.flags_from == ["args"]
    assert etcd.client_certificates == Certificates(
        certificate="/c/server.crt", key="/c/server.key", ca="/c/ca.crt"
    )
    assert etcd.peer_certificates == Certificates(certificate="/c/peer.crt")
    assert etcd.client_urls == ["https://{pod}.db.tenant:2379", "https://db:2379"]
    assert etcd.peer_urls == ["http://{pod}.db:2380"]
    assert etcd.data == DataDirectory(
        path="/data/{pod}.etcd", claim_template="disk", mount="/data", path_on_volume="{pod}.etcd"
    )


def test_data_directory_of_a_launcher_is_known_without_a_flag() -> None:
    data = read(stateful_sets.KUBERMATIC).data
    assert data is not None
    assert data.path_on_volume == "pod_{pod}"


def test_sources_outside_of_the_template_are_named() -> None:
    assert read(stateful_sets.COZYSTACK).flags_from == ["ConfigMap state"]
    assert read(stateful_sets.BITNAMI).flags_from == ["variables"]
    assert read(stateful_set(args=["--config-file=/etc/etcd.yaml"])).flags_from == [
        "command",
        "config file /etc/etcd.yaml",
    ]


def test_stateful_set_without_etcd_has_no_description() -> None:
    made = stateful_set("prometheus", command=["prometheus", "--data-dir=/data"])
    made["spec"]["template"]["spec"]["containers"][0]["name"] = "server"
    assert read_etcd(made) is None


@pytest.mark.parametrize(
    ("made", "why_not"),
    [
        (stateful_set(), ""),
        (stateful_set(command=["etcd", FLAGS[0], FLAGS[2]]), "has --initial-cluster-state neither"),
        (
            stateful_set(command=["etcd", "--data-dir=/tmp", *FLAGS[1:]]),
            "--data-dir /tmp is on no volume",
        ),
        (stateful_sets.HYPERSHIFT, "HyperShift manages it; its own remedy: An init container"),
        (stateful_sets.KUBERMATIC, ""),
        (stateful_sets.BITNAMI, ""),
    ],
)
def test_description_says_why_a_member_cannot_be_replaced(made: StatefulSet, why_not: str) -> None:
    found = read(made).why_not
    assert why_not in found
    assert bool(found) == bool(why_not)


@pytest.mark.parametrize("replicas", [1, 2])
def test_two_members_are_too_few(replicas: int) -> None:
    made = stateful_set()
    made["spec"]["replicas"] = replicas
    assert f"it has {replicas} member" in read(made).why_not


def test_options_from_config_maps_are_included_once_read() -> None:
    made = stateful_set(command=["etcd"], envFrom=[{"configMapRef": {"name": "options"}}])
    unread = read(made)
    assert unread.data is None
    assert "not searched" in unread.why_not
    data = {"ETCD_DATA_DIR": "/data/etcd", "ETCD_INITIAL_CLUSTER_STATE": "new"}
    etcd = read_etcd(made, ConfigMaps(found={"options": ConfigMap({"data": data})}, first_pod="kube-etcd-0"))
    assert etcd is not None
    assert etcd.data is not None
    assert (etcd.data.path_on_volume, etcd.why_not) == ("etcd", "")
    assert "ConfigMap options" in etcd.flags_from


def test_without_a_claim_there_is_nothing_to_wipe() -> None:
    made = stateful_set()
    del made["spec"]["volumeClaimTemplates"]
    assert "which the pod does not have" in read(made).why_not


@pytest.mark.parametrize(
    ("made", "usual_name", "expected"),
    [
        (stateful_sets.KUBECEPTION, "kube-etcd", True),
        (stateful_sets.KUBECEPTION, "other", True),
        (stateful_set("db"), "db", True),
        (stateful_set("db"), "kube-etcd", False),
        (stateful_sets.KAMAJI, "kamaji-etcd", False),
    ],
)
def test_runbook_applies_to_the_vendors_etcd_or_an_unknown_etcd_with_the_configured_name(
    made: StatefulSet, usual_name: str, expected: bool
) -> None:
    assert is_of_runbook(made, usual_name) is expected


def test_etcd_container_is_found_without_the_initial_cluster_state_flag() -> None:
    made = stateful_set("db", command=["etcd", "--data-dir=/data"])
    assert container_name(made, "kube-etcd") == "etcd"


def test_etcd_pod_is_recognised_by_its_name_or_its_containers() -> None:
    def pod(name: str, owner: str) -> Pod:
        owners = [{"kind": owner, "controller": True}]
        spec = stateful_sets.KAMAJI["spec"]["template"]["spec"]
        return Pod({"metadata": {"name": name, "ownerReferences": owners}, "spec": spec})

    assert is_etcd_pod(Pod({"metadata": {"name": "kube-etcd-1"}, "spec": {}}), "kube-etcd")
    assert is_etcd_pod(pod("kamaji-etcd-1", "StatefulSet"), "kube-etcd")
    assert not is_etcd_pod(pod("etcd-of-the-node", "Node"), "kube-etcd")
