"""A small etcd whose data is on any volume of the pod template."""

from replace_etcd.kubernetes.objects import Pod, StatefulSet

HOST_PATH = {"hostPath": {"path": "/srv/etcd"}}


def pod_on(source, directory="/data", *, name="etcd-1", node="node-2", **mount):
    """Return a pod that mounts the volume at /data; without a data directory it runs no etcd."""
    container = {
        "name": "etcd",
        "command": ["etcd", "--initial-cluster-state=new", f"--data-dir={directory}"]
        if directory
        else ["sleep"],
        "env": [{"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "volumeMounts": [{"name": "data", "mountPath": "/data", **mount}],
    }
    return Pod(
        {
            "metadata": {"name": name, "namespace": "user-cluster-1", "uid": f"uid-{name}"},
            "spec": {"nodeName": node, "containers": [container], "volumes": [{"name": "data", **source}]},
        }
    )


def stateful_set_on(source, directory="/data"):
    spec = {key: value for key, value in pod_on(source, directory)["spec"].items() if key != "nodeName"}
    return StatefulSet(
        {
            "metadata": {"name": "etcd", "namespace": "user-cluster-1", "uid": "uid-sts"},
            "spec": {
                "replicas": 3,
                "serviceName": "etcd",
                "updateStrategy": {"type": "RollingUpdate"},
                "template": {"metadata": {"labels": {"app": "etcd"}}, "spec": spec},
            },
            "status": {"updateRevision": "etcd-a"},
        }
    )
