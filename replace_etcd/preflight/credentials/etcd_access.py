"""Preflight: finds the etcdctl options that reach the members, and explains why members cannot be reached.

A lost quorum is reported only if the members were queried and did not answer, not if the query itself failed.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace

from replace_etcd.diagnosis.judge import NO_QUORUM as NO_QUORUM  # noqa: PLC0414 - other checks give this advice, too
from replace_etcd.etcd.command_results import CommandOutcome, OutcomeKind
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.health import ClusterHealth, read_statuses
from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.survivors import Survivors, container_runs
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.preflight.credentials.access_search import NO_ENV, AccessSearch
from replace_etcd.preflight.state import PreflightState

FILES = "REPLACE_ETCD_CA_FILE, REPLACE_ETCD_CERTIFICATE_FILE and REPLACE_ETCD_KEY_FILE"
OF_VARIABLES = ("ETCDCTL_ENDPOINTS names", "ETCDCTL_WRITE_OUT")
FIXED_VARIABLES = (
    "this image has neither env nor sh to unset the ETCDCTL_* variables, so etcdctl has to use them. That is not"
    " possible with ETCDCTL_WRITE_OUT, ETCDCTL_HEX, ETCDCTL_CLUSTER or ETCDCTL_DISCOVERY_SRV, with a timeout above"
    " 10 s, or if ETCDCTL_ENDPOINTS names anything but the pod's own member. The running pods keep their variables,"
    " and must not be restarted while a member is down: replace the member by hand (docs/runbook.md), and correct the"
    " variables once every member is healthy"
)
# Pairs of an error text and its remedy. The first match wins.
WAYS_OUT = (
    *((sign, FIXED_VARIABLES) for sign in (NO_ENV, *OF_VARIABLES)),
    (
        "authentication failed",
        "the password of the etcd user differs from the password in the etcd pods: change the user's password to"
        " match with `etcdctl user passwd`, because a corrected Secret reaches a pod only when the pod restarts",
    ),
    (
        "cannot get resource",
        "grant get and create on pods/exec: deploy/kubernetes/rbac.yaml lists all permissions",
    ),
    (
        "cannot create resource",
        "grant get and create on pods/exec: deploy/kubernetes/rbac.yaml lists all permissions",
    ),
    (
        "admission webhook",
        "ask the owner of that admission policy to allow exec into the etcd pods for this worker's identity",
    ),
    (
        "ValidatingAdmissionPolicy",
        "ask the owner of that admission policy to allow exec into the etcd pods for this worker's identity",
    ),
    ("is not valid for", "set tls-server-name in the kubeconfig to a name in the API server's certificate"),
    (
        "exec was refused",
        "if the answer came from a proxy, configure the proxy to pass WebSockets, or bypass it with NO_PROXY",
    ),
    (
        "x509",
        f"set REPLACE_ETCD_CLIENT_ENDPOINT to a URL whose host is in etcd's server certificate, or set {FILES}",
    ),
    (
        "no such host",
        "set REPLACE_ETCD_CLIENT_ENDPOINT to a URL whose host name resolves in the etcd container",
    ),
    ("no such file", f"set {FILES} to the files that etcdctl uses in the container"),
    ("tls:", f"set {FILES} to files that etcd accepts from a client"),
    ("executable file not found", "the image of the etcd container needs etcdctl on its PATH"),
)
DEFAULT_REMEDY = (
    "fix the reported error, then start again; if those members are down as well, see docs/restore.md"
)


@dataclass(frozen=True)
class ReachedBy:
    """The address of a user cluster's members: namespace, container, and one set of etcdctl options."""

    user_cluster: str
    container: str
    etcdctl: EtcdctlAccess | None


async def try_other_accesses(
    state: PreflightState, survivors: Survivors, health: ClusterHealth, seconds: float
) -> ClusterHealth:
    """If no member answered, try the container's other endpoints and certificates, and store the options that work.

    A server certificate may name only the pod, etcd may listen only on the pod's address, and the image may lack `env`.
    """
    running = [pod for pod in health.silent if container_runs(state.pods[pod], state.container)]
    if health.statuses or not running:
        return health
    said = [answer.words for answer in health.silent.values()]
    search = AccessSearch(state.etcd_container, state.tools.settings, state.namespace, said)
    last: dict[str, CommandOutcome[MemberStatus]] = {}
    for access in search:
        place = ReachedBy(state.user_cluster, state.container, access)
        found = await read_statuses(survivors, place, running, seconds=seconds)
        if found.statuses:
            state.etcdctl = access
            silent = {pod: found.silent.get(pod, answer) for pod, answer in health.silent.items()}
            return replace(
                found, silent={pod: answer for pod, answer in silent.items() if pod not in found.statuses}
            )
        search.failed_with(answer.words for answer in found.silent.values())
        last = found.silent
    # A refusal of the variables says more than the missing `env`. Silence does not: they may name no member at all.
    refused = {
        pod: answer for pod, answer in last.items() if any(sign in answer.words for sign in OF_VARIABLES)
    }
    return replace(health, silent=health.silent | refused)


async def require_majority(state: PreflightState, health: ClusterHealth) -> bool:
    """Return whether a majority follows one leader, and refuse if not.

    The refusal reports a lost quorum only if the diagnosis has found one.
    """
    voters, answering = state.stateful_set["spec"]["replicas"], len(health.statuses)
    evidence, diagnosis = f"{answering} of {voters} members answer", state.diagnosis
    if len(state.statuses) >= quorum(voters):
        _report_access(state)
        return True
    not_asked = {
        pod: answer.words for pod, answer in health.silent.items() if not _is_down(state, pod, answer)
    }
    if diagnosis and diagnosis.cure is Cure.RESTORE and answering >= quorum(voters):
        refuse_without_leader(state, health)
    elif diagnosis and diagnosis.cure is Cure.RESTORE:
        evidence += f", so the quorum is lost; no answer from {health.why_silent or 'the missing pods'}"
        state.findings.refuse(
            "exactly one failed member", evidence, diagnosis.way_out or NO_QUORUM, fatal=True
        )
    elif not_asked:
        said = list(dict.fromkeys(not_asked.values()))
        evidence += f"; {', '.join(not_asked)} could not be asked: {'; '.join(said)}"
        state.findings.refuse("access to etcd", evidence, way_out(said), fatal=True)
    else:
        evidence += f" and follow {health.followed}, which gives no status: {health.why_silent}"
        slow = "the members answer too slowly, but may still have a quorum: check the load and the disks of their nodes"
        state.findings.refuse("access to etcd", evidence, slow, fatal=True)
    return False


def _report_access(state: PreflightState) -> None:
    access = state.etcdctl or documented_access(state.tools.settings)
    files = "without TLS" if access.endpoint.startswith("http://") else access.cert
    cleared = f"; variables unset: {', '.join(access.clear)}" if access.clear else ""
    files = (
        "with a server certificate that cannot be verified (--auto-tls)"
        if access.skips_verification
        else files
    )
    endpoint = "each pod's ETCDCTL_ENDPOINTS" if access.has_fixed_endpoint else access.endpoint
    state.findings.ok("access to etcd", f"etcdctl at {endpoint}, {files}{cleared}")


def refuse_without_leader(state: PreflightState, health: ClusterHealth) -> None:
    """Refuse because enough pods answer but there is no leader. Members without a pod also count toward the quorum."""
    voters = state.stateful_set["spec"]["replicas"]
    evidence = (
        f"{len(health.statuses)} of {voters} members answer and follow {health.followed}, so the member list cannot be"
        " read; either the leader election is failing, or an added member has not started and counts toward the"
        " quorum"
    )
    state.findings.refuse("leader", evidence, f"start the member that is missing; {NO_QUORUM}", fatal=True)


def _is_down(state: PreflightState, pod: str, answer: CommandOutcome[MemberStatus]) -> bool:
    return answer.kind is OutcomeKind.NOT_REACHABLE or not container_runs(state.pods[pod], state.container)


def way_out(said: Collection[str]) -> str:
    """Return the remedy for the first known error among these messages of etcdctl or the API server."""
    text = "\n".join(said)
    return next((each for sign, each in WAYS_OUT if sign in text), DEFAULT_REMEDY)
