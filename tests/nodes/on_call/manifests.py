"""The objects that a chart renders for an installation. No I/O."""

import hashlib
import json
from dataclasses import replace

import yaml

from tests.nodes.chart import SCRIPTS

CONTAINER = "etcd"
MOUNT = "/disk"
DATA = "db"
CERTIFICATES = "/certificates"
PASSWORD_KEY = "etcd-root-password"
RESERVED = "on-call.example/reserved"
"""The taint of the nodes that one seed at a time may drain or turn off."""
SECURITY = {
    "cert-file": f"{CERTIFICATES}/tls.crt",
    "key-file": f"{CERTIFICATES}/tls.key",
    "trusted-ca-file": f"{CERTIFICATES}/ca.crt",
    "client-cert-auth": True,
}
SNAPSHOTS = "snapshots"
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}}


def image_of(installation):
    """bitnami's tag names the namespace, so that a seed can withdraw the image from nobody but itself."""
    release = installation.release
    if installation.image.startswith("bitnami"):
        build = installation.namespace.split("-")[1]
        return f"docker.io/{installation.image}/etcd:{release}-debian-12-r{build}"
    if installation.image == "distroless":
        return f"quay.io/coreos/etcd:v{release}"
    return f"{'images' if installation.image == 'slow' else 'charts'}.example/etcd:{release}"


def objects_of(installation):
    """By resource; the StatefulSet comes last."""
    selector = {"matchLabels": _labels(installation)}
    service = {
        "clusterIP": "None",
        "publishNotReadyAddresses": installation.publishes,
        "selector": _labels(installation),
        "ports": [{"name": "client", "port": 2379}, {"name": "peer", "port": 2380}],
    }
    objects = {"services": _object(installation, "v1", "Service", installation.service, spec=service)}
    if files := _config_files(installation):
        objects["configmaps"] = _object(installation, "v1", "ConfigMap", installation.name, data=files)
    if installation.helm:
        budget = {"minAvailable": "51%", "selector": selector}
        objects["poddisruptionbudgets"] = _object(
            installation, "policy/v1", "PodDisruptionBudget", installation.name, spec=budget
        )
    checksum = {"checksum/configuration": hashlib.sha256(json.dumps(files).encode()).hexdigest()}
    claim = CLAIM | {"storageClassName": installation.namespace}
    spec = {
        "replicas": installation.members,
        "serviceName": installation.service,
        "podManagementPolicy": installation.management,
        "updateStrategy": {"type": "RollingUpdate"},
        "selector": selector,
        "template": {
            "metadata": {"labels": _labels(installation), "annotations": checksum if files else {}},
            "spec": _pod(installation),
        },
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    objects["statefulsets"] = _object(installation, "apps/v1", "StatefulSet", installation.name, spec=spec)
    return objects


def _labels(installation):
    return {"app.kubernetes.io/name": "etcd", "app.kubernetes.io/instance": _helm_release(installation)}


def _helm_release(installation):
    return installation.name.removesuffix("-etcd")


def _object(installation, version, kind, name, **fields):
    metadata = {"name": name, "labels": _labels(installation)}
    if installation.helm:
        chart = {"none": "etcd-1.0.0", "bitnami": "etcd-12.0.18", "hook": "etcd-8.6.0"}[installation.scripts]
        metadata["labels"] |= {"app.kubernetes.io/managed-by": "Helm", "helm.sh/chart": chart}
        metadata["annotations"] = {
            "meta.helm.sh/release-name": _helm_release(installation),
            "meta.helm.sh/release-namespace": installation.namespace,
        }
    if installation.has_healer:
        metadata.setdefault("annotations", {})["argocd.argoproj.io/tracking-id"] = f"shop:{kind}:{name}"
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def _pod(installation):
    container = {
        "name": CONTAINER,
        "image": image_of(installation),
        "securityContext": {"runAsUser": 1001, "runAsNonRoot": True},
        "env": [{"name": "MY_POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "ports": [{"name": "client", "containerPort": 2379}, {"name": "peer", "containerPort": 2380}],
        "volumeMounts": [{"name": "data", "mountPath": MOUNT}],
        **_probes(installation),
    }
    pod = {
        "securityContext": {"fsGroup": 1001},
        "terminationGracePeriodSeconds": 10 if installation.scripts == "hook" else 3,
        "dnsConfig": {"options": [{"name": "ndots", "value": "2"}]},  # a quarter of the queries for a peer
        "containers": [container],
        "volumes": [],
    }
    _pass_options(installation, pod, container)
    if installation.tls:
        pod["volumes"].append({"name": "tls", "secret": {"secretName": f"{installation.name}-tls"}})
        container["volumeMounts"].append({"name": "tls", "mountPath": CERTIFICATES, "readOnly": True})
    if installation.password:
        reference = {"secretKeyRef": {"name": installation.name, "key": PASSWORD_KEY}}
        container["env"].append({"name": "ETCD_ROOT_PASSWORD", "valueFrom": reference})
    if installation.scripts != "none":
        container["env"] += [
            {"name": "ETCD_ON_K8S", "value": "yes"},
            {"name": "MY_STS_NAME", "value": installation.name},
            {"name": "ETCD_CLUSTER_DOMAIN", "value": installation.domain},
        ]
    if installation.has_disaster_recovery:
        container["env"].append({"name": "ETCD_DISASTER_RECOVERY", "value": "yes"})
        pod["volumes"].append({"name": "snapshots", "persistentVolumeClaim": {"claimName": SNAPSHOTS}})
        container["volumeMounts"].append({"name": "snapshots", "mountPath": "/snapshots"})
    if installation.scripts == "hook":
        container["lifecycle"] = {"preStop": {"exec": {"command": [f"{SCRIPTS}/prestop.sh"]}}}
    if installation.memory:
        container["resources"] = {"limits": {"memory": installation.memory}}
    if installation.has_own_node:
        pod["tolerations"] = [{"key": RESERVED, "operator": "Exists", "effect": "NoSchedule"}]
    return pod


def _options(installation, pod):
    """etcd's options but those of TLS, for the member whose name the expression `pod` gives."""
    scheme = installation.scheme
    options = {
        "name": pod,
        "data-dir": f"{MOUNT}/{DATA}",
        "listen-client-urls": f"{scheme}://0.0.0.0:2379",
        "listen-peer-urls": f"{scheme}://0.0.0.0:2380",
        "listen-metrics-urls": installation.tls and "http://0.0.0.0:2381",
        "advertise-client-urls": f"{scheme}://{pod}.{installation.domain}:2379",
        "initial-advertise-peer-urls": installation.peer_url(pod),
        "initial-cluster": ",".join(f"{pod}={installation.peer_url(pod)}" for pod in installation.pods),
        "initial-cluster-state": installation.scripts != "bitnami" and installation.state,
        "heartbeat-interval": 250,  # idle members of many seeds share the machine
        "election-timeout": 2500,
        "bcrypt-cost": installation.password and 4,
        "quota-backend-bytes": installation.quota,
        "auto-compaction-retention": installation.retention,
    }
    return {name: value for name, value in options.items() if value}


def _pass_options(installation, pod, container):
    options = _options(installation, "$(MY_POD_NAME)")
    if installation.tls:
        options |= SECURITY | {f"peer-{name}": value for name, value in SECURITY.items()}
    texts = {name: "true" if value is True else str(value) for name, value in options.items()}
    match installation.options:
        case "flags":
            container["command"] = ["etcd"]
            container["args"] = [f"--{name}={text}" for name, text in texts.items()]
        case "variables":
            container["env"] += [
                {"name": f"ETCD_{name.upper().replace('-', '_')}", "value": text}
                for name, text in texts.items()
            ]
        case "file":
            container["command"] = ["etcd", "--config-file=/etc/etcd/$(MY_POD_NAME).yaml"]
        case "rendered":
            render = 'sed "s/__POD__/$MY_POD_NAME/g" /etc/etcd/etcd.yaml > /tmp/etcd.yaml'
            container["command"] = ["sh", "-ec", f"{render}\nexec etcd --config-file=/tmp/etcd.yaml\n"]
    if _config_files(installation):
        pod["volumes"].append({"name": "configuration", "configMap": {"name": installation.name}})
        container["volumeMounts"].append({"name": "configuration", "mountPath": "/etc/etcd"})


def _config_files(installation):
    members = {"file": {pod: pod for pod in installation.pods}, "rendered": {"etcd": "__POD__"}}
    security = {"client-transport-security": {**SECURITY}, "peer-transport-security": {**SECURITY}}
    return {
        f"{file}.yaml": yaml.safe_dump(_options(installation, pod) | (security if installation.tls else {}))
        for file, pod in members.get(installation.options, {}).items()
    }


def _probes(installation):
    def http(path):
        return {"httpGet": {"path": path, "port": 2381 if installation.tls else 2379}}

    tcp = {"tcpSocket": {"port": 2379}}
    ready_by = {
        "tcp": tcp,
        "serializable": http("/health?serializable=true"),
        "quorum": http("/health"),
        "liveness": http("/health"),
        "exec": {"exec": {"command": _health_command(installation)}, "periodSeconds": 6},
    }
    probes = {}
    if installation.probes != "none":
        probes["readinessProbe"] = {"periodSeconds": 3, "timeoutSeconds": 5} | ready_by[installation.probes]
    if (
        installation.probes == "liveness"
    ):  # it outlasts the 30 seconds for which the DNS repeats an old address
        timing = {"initialDelaySeconds": 30, "periodSeconds": 5, "timeoutSeconds": 5, "failureThreshold": 5}
        probes["livenessProbe"] = http("/health") | timing
    if installation.has_hasty_probe:
        probes["livenessProbe"] = tcp | {"periodSeconds": 1, "failureThreshold": 2}
    return probes


def _health_command(installation):
    if installation.scripts == "bitnami":
        return [f"{SCRIPTS}/healthcheck.sh"]
    words = ["etcdctl", f"--endpoints={installation.scheme}://127.0.0.1:2379", "endpoint", "health"]
    if installation.tls:
        words += certificate_options(CERTIFICATES)
    if installation.password:
        return ["sh", "-c", " ".join([*words, '--user="root:$ETCD_ROOT_PASSWORD"'])]
    return words


def certificate_options(folder):
    return [f"--cacert={folder}/ca.crt", f"--cert={folder}/tls.crt", f"--key={folder}/tls.key"]


def taken_away(installation, found):
    """What the chart has rendered, and the StatefulSet lacks. A cure may change a field, and add others.

    The hasty probe is itself the incident, so a rollback to a template without a liveness probe takes nothing away.
    """
    (rendered,) = _pod(replace(installation, has_hasty_probe=False))["containers"]
    (container,) = found["spec"]["template"]["spec"]["containers"]
    lacking = [name for name in rendered if name not in container]
    lacking += [
        variable["name"]
        for variable in rendered["env"]
        if variable["name"] == "ETCD_DISASTER_RECOVERY" and variable not in container["env"]
    ]
    return [*lacking, *(["RollingUpdate"] if found["spec"]["updateStrategy"]["type"] == "OnDelete" else [])]
