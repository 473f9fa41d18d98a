"""Preflight: checks that the survivors can resolve the new member's name, and that no probe restarts it too early."""

from replace_etcd.cluster import Object
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.shapes.pod_template import container_in, option
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.permissions import HeadlessService
from replace_etcd.preflight.state import PreflightState

START_SECONDS = 30
SLOWEST_BYTES_PER_SECOND = 20 * 2**20
WHEN_IN_SYNC = ("/health", "/readyz")
LOCAL = "serializable=true"


def needed_service(state: PreflightState) -> str | None:
    """Return the Service that has to publish the new pod before it is Ready; None if the pod is Ready at once."""
    containers = state.stateful_set["spec"]["template"]["spec"]["containers"]
    is_late = state.runs_learner or any(map(_may_stay_unready, containers))
    service = service_of(state.replica, state.failed_member.peer_urls)
    return service if is_late or _verifies_peers(state.etcd_container) else None


def check_service(state: PreflightState, seen: HeadlessService | None) -> None:
    """Check that the Service publishes pods that are not Ready, or that the worker may change it to do so.

    The new member does not become Ready until the survivors can resolve its name.
    """
    name = "names of new pods"
    if seen is None:
        state.findings.ok(name, "a new pod is Ready, and has a DNS name, as soon as it runs")
        return
    service, why = seen.name, "the new member cannot become Ready until the survivors can resolve its name"
    way_out = _name_all_pods(state.namespace, service)
    if seen.publishes_unready:
        state.findings.ok(name, f"Service {service} also publishes pods that are not Ready")
    elif seen.may_patch:
        state.service_to_widen = service
        evidence = (
            f"Service {service} publishes only Ready pods, and {why}: during the replacement the Service will publish"
            " all pods, also to its other clients"
        )
        state.findings.ok(name, evidence)
    elif seen.publishes_unready is None:
        evidence = f"it is not known whether Service {service} has publishNotReadyAddresses; {why}"
        state.findings.warn(name, evidence, way_out)
    else:
        evidence = f"Service {service} publishes only Ready pods (no publishNotReadyAddresses), and {why}"
        state.findings.refuse(name, evidence, way_out)


def _name_all_pods(namespace: str, service: str) -> WayOut:
    change = {"spec": {"publishNotReadyAddresses": True}}
    return WayOut(
        sentence="set publishNotReadyAddresses on the Service, which restarts no pod",
        commands=[kubectl_commands.patch(namespace, "service", service, change)],
        afterwards="with the permission to get and patch services, replace-etcd makes this change itself",
    )


def _may_stay_unready(container: Object) -> bool:
    """Whether a probe of this container can keep a running pod from being Ready, at first or until it is in sync."""
    return "readinessProbe" in container or needs_sync(container.get("startupProbe"))


def _verifies_peers(container: Object) -> bool:
    """Whether the survivors reject a peer unless a name in its certificate resolves to the peer's address.

    A new member that they reject exits at once, usually before the kubelet reports its pod Ready.
    """
    return bool(option(container, "peer-trusted-ca-file"))


def service_of(pod: str, peer_urls: list[str]) -> str | None:
    """Return the Service name in a peer URL: `https://POD.SERVICE:2380`, or `https://SERVICE:2380` if it is per pod."""
    for url in peer_urls:
        labels = url.split("//")[-1].split(":")[0].split(".")
        if not labels[-1].isdigit():  # an IP address contains no Service name
            return labels[1] if labels[0] == pod and len(labels) > 1 else labels[0]
    return None


def check_probes(state: PreflightState) -> None:
    """Refuse if a probe would restart the new member while it receives its snapshot, which restarts the transfer.

    For the runbook's etcd (kubeception) this is only a warning, as in earlier releases.
    """
    spec, name = state.stateful_set["spec"]["template"]["spec"], "probes of new pods"
    container = container_in(spec, state.container)
    probe = fatal_probe(container)
    size = ClusterHealth(state.statuses).database_size
    needed = START_SECONDS + size / SLOWEST_BYTES_PER_SECOND
    if probe is None or state.runs_learner or probe_deadline_seconds(container[probe]) >= needed:
        state.findings.ok(name, "the probes give the new member enough time to receive its snapshot")
        return
    what = f"the snapshot of {size / 2**20:.0f} MiB" if state.statuses else "the start of a new member"
    evidence = f"{describe_probe(container, probe)}; {what} may take {needed:.0f} s"
    command = kubectl_commands.edit_container(state.stateful_set, state.container, **{probe: None})
    way_out = state.way_to_edit("remove the probe until the replacement has finished", command)
    (state.findings.warn if state.is_vendors else state.findings.refuse)(name, evidence, way_out)


def fatal_probe(container: Object) -> str | None:
    """Return the name of the probe that would restart a member that has not caught up yet; None if there is none.

    The startup probe is checked first, because the liveness probe runs only after the startup probe has succeeded.
    """
    return next((name for name in ("startupProbe", "livenessProbe") if needs_sync(container.get(name))), None)


def needs_sync(probe: Object | None) -> bool:
    """Whether the probe succeeds only once the member has a leader and has caught up with the other members."""
    if probe is None:
        return False
    path = str((probe.get("httpGet") or {}).get("path", ""))
    words = " ".join((probe.get("exec") or {}).get("command") or [])
    return (path.startswith(WHEN_IN_SYNC) and LOCAL not in path) or "endpoint health" in words


def probe_deadline_seconds(probe: Object) -> int:
    """Return for how many seconds after its start a container may fail the probe, using Kubernetes' defaults."""
    period, failures = probe.get("periodSeconds", 10), probe.get("failureThreshold", 3)
    return int(probe.get("initialDelaySeconds", 0) + period * failures)


def describe_probe(container: Object, name: str) -> str:
    """Describe a probe and its time limit, for a message."""
    probe = container[name]
    http = probe.get("httpGet")
    asks = f"GET :{http['port']}{http.get('path', '/')}" if http else "etcdctl endpoint health"
    return f"{name} ({asks}) restarts a member that is not in sync after {probe_deadline_seconds(probe)} s"
