"""Recognises a headless Service that keeps the members from resolving each other, and corrects it. No I/O."""

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.etcd_log import peer_errors, unresolved_hosts
from replace_etcd.kubernetes import kubectl_commands as kubectl
from replace_etcd.kubernetes.edits.headless_service import ALL_PODS, publishes_all_pods
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.pod_template import is_ready
from replace_etcd.models.commands import Command
from replace_etcd.observation.value import CLOSED_BY_PEER, MemberEvidence, Observation, Unread

PEER_PORT = 2380


def why_no_names(observed: Observation) -> str:
    """Return why the Service gives a name to no pod at all; empty if it does, or if the members do not use it."""
    service, name = observed.service, _name(observed)
    if isinstance(service, Unread) or not _is_used(observed):
        return ""
    if service is None:
        return f"the headless Service {name} does not exist"
    selector = service["spec"].get("selector") or {}
    labels = observed.stateful_set["spec"]["template"].get("metadata", {}).get("labels") or {}
    return "" if selector.items() <= labels.items() else f"the headless Service {name} selects other pods"


def hides_unready_pods(observed: Observation) -> bool:
    """Whether the members use a Service that names only the pods that are Ready."""
    service = observed.service
    return isinstance(service, dict) and _is_used(observed) and not publishes_all_pods(service)


def hides_a_pod_now(observed: Observation) -> bool:
    """Whether a client cannot resolve the name of a running member, because its pod is not Ready."""
    service = observed.service
    has_unready_pod = any(each.is_running and not is_ready(each.pod) for each in observed.members)
    return isinstance(service, dict) and has_unready_pod and not publishes_all_pods(service)


def is_turned_away(member: MemberEvidence, observed: Observation) -> bool:
    """With TLS, etcd closes a peer's connection unless a name in the certificate has the peer's address."""
    errors = peer_errors(member.logs.current) or peer_errors(member.logs.previous)
    return _has_peer_tls(observed) and any(words in each for each in errors for words in CLOSED_BY_PEER)


def before_a_restart(observed: Observation) -> list[Command]:
    """Return the correction if the peers would turn a restarted member away for good, because its pod has no name."""
    is_nameless = why_no_names(observed) or (
        hides_unready_pods(observed) and probes.that_wait_for_quorum(observed.container)
    )
    return [correction(observed)] if is_nameless and _has_peer_tls(observed) else []


def correction(observed: Observation) -> Command:
    """Return the command after which the Service names every pod. It restarts nothing."""
    namespace, name, service = observed.namespace, _name(observed), observed.service
    selector = observed.stateful_set["spec"].get("selector", {}).get("matchLabels") or {}
    spec: Object = {ALL_PODS: True}
    if service is None:
        spec |= {"clusterIP": "None", "selector": selector, "ports": [{"name": "peer", "port": PEER_PORT}]}
        manifest = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
        return kubectl.create(namespace, manifest)
    if isinstance(service, dict) and why_no_names(observed):
        spec["selector"] = dict.fromkeys(service["spec"]["selector"]) | selector
    return kubectl.patch(namespace, "service", name, {"spec": spec})


def _name(observed: Observation) -> str:
    return str(observed.stateful_set["spec"].get("serviceName") or "")


def _has_peer_tls(observed: Observation) -> bool:
    urls = (observed.option_of(each.name, "initial-advertise-peer-urls") for each in observed.members)
    return any(each.startswith("https:") for each in urls)


def _is_used(observed: Observation) -> bool:
    """Whether the members address each other by the Service's names, according to their options or their logs."""
    hosts = [f"{member.name}.{_name(observed)}" for member in observed.members]
    options = ("initial-advertise-peer-urls", "initial-cluster")
    texts = [observed.option_of(each.name, name) for each in observed.members for name in options]
    texts += [host for each in observed.members for host in unresolved_hosts(each.logs.current)]
    return len(hosts) > 1 and bool(_name(observed)) and any(host in text for host in hosts for text in texts)
