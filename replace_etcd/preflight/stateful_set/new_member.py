"""Preflight: checks that the survivors can resolve the new member's name, and that no probe restarts it too early."""

from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.objects import Container, Probe
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.permissions import HeadlessService
from replace_etcd.preflight.facts import Judged, Manifest, ReplacedMember
from replace_etcd.preflight.procedure import PlannedProcedure

START_SECONDS = 30
SLOWEST_BYTES_PER_SECOND = 20 * 2**20
WHEN_IN_SYNC = ("/health", "/readyz")
LOCAL = "serializable=true"  # with this query, the two paths succeed without a leader


def needed_service(manifest: Manifest, procedure: PlannedProcedure, replaced: ReplacedMember) -> str | None:
    """Return the Service that has to publish the new pod before it is Ready; None if the pod is Ready at once."""
    is_late = procedure.runs_learner or any(map(_may_stay_unready, manifest.stateful_set.template.containers))
    service = service_of(replaced.replica, replaced.member.peer_urls)
    return service if is_late or _verifies_peers(manifest.etcd_container) else None


def check_service(seen: HeadlessService | None, namespace: str) -> Judged[str]:
    """Check that the Service publishes pods that are not Ready; return its name if the run has to widen it."""
    name = "names of new pods"
    if seen is None:
        return Judged("", [Check.ok(name, "a new pod is Ready, and has a DNS name, as soon as it runs")])
    service = seen.name
    why = "the new member cannot become Ready until the survivors can resolve its name"
    if seen.publishes_unready:
        return Judged("", [Check.ok(name, f"Service {service} also publishes pods that are not Ready")])
    if seen.may_patch:
        evidence = (
            f"Service {service} publishes only Ready pods, and {why}: during the replacement the Service will publish"
            " all pods, also to its other clients"
        )
        return Judged(service, [Check.ok(name, evidence)])
    remedy = remedy_to_publish_all_pods(namespace, service)
    if seen.publishes_unready is None:
        evidence = f"it is not known whether Service {service} has publishNotReadyAddresses; {why}"
        return Judged("", [Check.warn(name, evidence, remedy)])
    evidence = f"Service {service} publishes only Ready pods (no publishNotReadyAddresses), and {why}"
    return Judged("", [Check.refuse(name, evidence, remedy)])


def remedy_to_publish_all_pods(namespace: str, service: str) -> Remedy:
    """Return the remedy that gives a pod its DNS name before the pod is Ready."""
    change = {"spec": {"publishNotReadyAddresses": True}}
    return Remedy.of(
        "set publishNotReadyAddresses on the Service, which restarts no pod",
        kubectl_commands.patch(namespace, "service", service, change),
    ).otherwise("if you grant get and patch of services instead, replace-etcd makes this change itself")


def _may_stay_unready(container: Container) -> bool:
    """Whether a probe of this container can keep a running pod from being Ready, at first or until it is in sync."""
    return bool(container.readiness_probe) or needs_sync(container.startup_probe)


def _verifies_peers(container: Container) -> bool:
    """Whether the survivors reject a peer unless a name in its certificate resolves to the peer's address.

    A new member that they reject exits at once, usually before the kubelet reports its pod Ready.
    """
    return bool(etcd_options(container).stated("peer-trusted-ca-file"))


def service_of(pod: str, peer_urls: list[str]) -> str | None:
    """Return the Service name in a peer URL: `https://POD.SERVICE:2380`, or `https://SERVICE:2380` if it is per pod."""
    for url in peer_urls:
        labels = url.split("//")[-1].split(":")[0].split(".")
        if not labels[-1].isdigit():  # an IP address contains no Service name
            return labels[1] if labels[0] == pod and len(labels) > 1 else labels[0]
    return None


def check_probes(manifest: Manifest, procedure: PlannedProcedure, statuses: dict[str, MemberStatus]) -> Check:
    """Refuse if a probe would restart the new member while it receives its snapshot, which restarts the transfer.

    For the runbook's etcd (kubeception) this is only a warning.
    """
    name = "probes of new pods"
    container = manifest.stateful_set.template.container_spec(manifest.container)
    probe = fatal_probe(container)
    size = ClusterHealth(statuses).database_size
    needed = START_SECONDS + size / SLOWEST_BYTES_PER_SECOND
    if probe is None or procedure.runs_learner or probe_deadline_seconds(container.probe(probe)) >= needed:
        return Check.ok(name, "the probes give the new member enough time to receive its snapshot")
    what = f"the snapshot of {size_in_words(size)}" if statuses else "the start of a new member"
    evidence = f"{describe_probe(container, probe)}; {what} may take {needed:.0f} s"
    command = kubectl_commands.edit_container(manifest.stateful_set, manifest.container, **{probe: None})
    remedy = manifest.remedy_to_edit("remove the probe until the replacement has finished", command)
    return Check.of(name, Verdict.WARN if manifest.is_vendors else Verdict.REFUSE, evidence, remedy)


def fatal_probe(container: Container) -> str | None:
    """Return the name of the probe that would restart a member that has not caught up yet; None if there is none.

    The startup probe is checked first, because the liveness probe runs only after the startup probe has succeeded.
    """
    return next(
        (name for name in ("startupProbe", "livenessProbe") if needs_sync(container.probe(name))), None
    )


def needs_sync(probe: Probe | None) -> bool:
    """Whether the probe succeeds only once the member has a leader and has caught up with the other members."""
    if probe is None:
        return False
    path = probe.http_path
    words = " ".join(probe.command)
    return (path.startswith(WHEN_IN_SYNC) and LOCAL not in path) or "endpoint health" in words


def probe_deadline_seconds(probe: Probe) -> int:
    """Return for how many seconds after its start a container may fail the probe, using Kubernetes' defaults."""
    return probe.initial_delay_seconds + probe.period_seconds * probe.failure_threshold


def describe_probe(container: Container, name: str) -> str:
    """Describe a probe and its time limit, for a message."""
    probe = container.probe(name)
    asks = f"GET :{probe.http_port}{probe.http_path or '/'}" if probe.is_http else "etcdctl endpoint health"
    return f"{name} ({asks}) restarts a member that is not in sync after {probe_deadline_seconds(probe)} s"
