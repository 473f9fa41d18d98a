"""Minimal StatefulSets, each with the features that distinguish one product's etcd from the others."""

import copy
from typing import Any

from replace_etcd.kubernetes.objects import Object, StatefulSet

FLAGS = (
    "--data-dir=/data/$(POD).etcd",
    "--initial-cluster-state=new",
    "--listen-peer-urls=https://0.0.0.0:2380",
)
POD_NAME = {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}


def stateful_set(name: str = "kube-etcd", *, owner: str = "", **container: Any) -> StatefulSet:
    """An etcd with three members and its data on a claim; `owner` is an API group and a kind."""
    labels = {"app": name}
    etcd = {"name": "etcd", "image": "etcd", "env": [POD_NAME], "command": ["etcd", *FLAGS], **container}
    etcd["volumeMounts"] = [{"name": "disk", "mountPath": "/data"}]
    metadata: Object = {"name": name, "namespace": "tenant", "labels": dict(labels)}
    if owner:
        group, kind = owner.split()
        metadata["ownerReferences"] = [
            {"apiVersion": f"{group}/v1", "kind": kind, "name": "tenant", "uid": "1", "controller": True}
        ]
    return StatefulSet(
        {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": metadata,
            "spec": {
                "replicas": 3,
                "serviceName": name,
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [etcd]}},
                "volumeClaimTemplates": [
                    {
                        "metadata": {"name": "disk"},
                        "spec": {
                            "accessModes": ["ReadWriteOnce"],
                            "resources": {"requests": {"storage": "1Gi"}},
                        },
                    }
                ],
            },
        }
    )


def labelled(made: StatefulSet, **labels: str) -> StatefulSet:
    """Return the StatefulSet with additional labels."""
    changed = copy.deepcopy(made)
    changed["metadata"]["labels"] |= labels
    return changed


def prepared_by(made: StatefulSet, init_container: str) -> StatefulSet:
    """Return the StatefulSet with an init container."""
    prepared = copy.deepcopy(made)
    prepared["spec"]["template"]["spec"]["initContainers"] = [{"name": init_container, "image": "init"}]
    return prepared


HYPERSHIFT = prepared_by(
    stateful_set("etcd", owner="hypershift.openshift.io HostedControlPlane", command=["sh", "-c", "run"]),
    "reset-member",
)
ETCD_DRUID = stateful_set("etcd-main", owner="druid.gardener.cloud Etcd", command=None, args=["start-etcd"])
COZYSTACK = stateful_set(
    "etcd",
    owner="etcd.aenix.io EtcdCluster",
    command=["etcd"],
    envFrom=[{"configMapRef": {"name": "state"}}],
)
K0SMOTRON = labelled(
    stateful_set("kmc-a-etcd", command=["bash", "-c", "exec etcd --data-dir=/data --name $HOSTNAME"]),
    app="k0smotron",
)
K0SMOTRON["spec"]["template"]["spec"]["initContainers"] = [
    {"name": "init", "image": "etcd", "command": ["bash", "-c", "etcdctl member add $HOSTNAME"]}
]
KUBERMATIC = stateful_set(
    "etcd", command=["/opt/bin/etcd-launcher", "run"], env=[POD_NAME | {"name": "POD_NAME"}]
)
KUBERMATIC["spec"]["template"]["spec"]["containers"][0]["volumeMounts"][0]["mountPath"] = "/var/run/etcd"
BITNAMI = stateful_set(
    "etcd",
    command=None,
    env=[{"name": "ETCD_ON_K8S", "value": "yes"}, {"name": "ETCD_DATA_DIR", "value": "/data/etcd"}],
)
KAMAJI = labelled(stateful_set("kamaji-etcd"), **{"app.kubernetes.io/name": "kamaji-etcd"})
KUBECEPTION = stateful_set("kube-etcd")
