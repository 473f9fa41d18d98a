"""Preflight: how etcd is reached, and what stands in the way; a lost quorum only where members were asked in vain."""

from collections.abc import Collection
from dataclasses import dataclass, replace

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.judge import NO_QUORUM as NO_QUORUM  # noqa: PLC0414 - other checks give this advice, too
from replace_etcd.etcd.command_results import CommandOutcome, OutcomeKind
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.health import ClusterHealth, read_statuses
from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.survivors import Survivors, container_runs
from replace_etcd.kubernetes.shapes.etcdctl_access import accesses, documented_access, without_env
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.plan import EtcdctlAccess
from replace_etcd.preflight.state import PreflightState
from replace_etcd.settings import Settings

FILES = "REPLACE_ETCD_CA_FILE, REPLACE_ETCD_CERTIFICATE_FILE and REPLACE_ETCD_KEY_FILE"
NO_ENV, NO_SHELL = '"env": executable file not found', '"sh": executable file not found'
# What a tool says, and what mends it; the first that fits.
WAYS_OUT = (
    (
        NO_ENV,
        "etcdctl refuses an option that is a variable ETCDCTL_* as well, and this image has neither env nor sh to clear"
        " them. The running pods keep their variables, and must not be restarted while a member is down: replace the"
        " member by hand (docs/runbook.md), and take the variables out once every member is healthy",
    ),
    (
        "authentication failed",
        "etcd's user has another password than the etcd pods: set it to theirs with `etcdctl user passwd`, because a"
        " corrected Secret reaches a pod only when it restarts",
    ),
    ("cannot get resource", "grant get and create of pods/exec: deploy/kubernetes/rbac.yaml has all rights"),
    (
        "cannot create resource",
        "grant get and create of pods/exec: deploy/kubernetes/rbac.yaml has all rights",
    ),
    ("admission webhook", "ask its owner to admit exec into the etcd pods for this worker's identity"),
    (
        "ValidatingAdmissionPolicy",
        "ask its owner to admit exec into the etcd pods for this worker's identity",
    ),
    ("is not valid for", "set tls-server-name in the kubeconfig to a name that the server's certificate has"),
    ("exec was refused", "if a proxy answers, it has to pass WebSockets; NO_PROXY goes around it"),
    ("x509", f"set REPLACE_ETCD_CLIENT_ENDPOINT to a URL whose host the certificate names, or {FILES}"),
    ("no such host", "set REPLACE_ETCD_CLIENT_ENDPOINT to a URL whose host is found in the etcd container"),
    ("no such file", f"set {FILES} to the files that etcdctl uses in the container"),
    ("tls:", f"set {FILES} to files that etcd accepts from a client"),
    ("executable file not found", "the image of the etcd container needs etcdctl on its PATH"),
)
OTHERWISE = (
    "fix the cause in this message, then start again; if those members are down as well, see docs/restore.md"
)


@dataclass(frozen=True)
class ReachedBy:
    """The members of a user cluster, and one of the ways to reach them."""

    user_cluster: str
    container: str
    etcdctl: EtcdctlAccess | None


async def by_another_endpoint(
    state: PreflightState, survivors: Survivors, health: ClusterHealth, seconds: float
) -> ClusterHealth:
    """If no member answers at first, try everything else that the container names, and keep the access that works.

    A server certificate may name only the pod, etcd may listen on its address alone, and the image may lack `env`.
    """
    running = [pod for pod in health.silent if container_runs(state.pods[pod], state.container)]
    if health.statuses or not running:
        return health
    said = "\n".join(answer.words for answer in health.silent.values())
    for access in other_accesses(state.etcd_container, state.tools.settings, state.namespace, said):
        place = ReachedBy(state.user_cluster, state.container, access)
        found = await read_statuses(survivors, place, running, seconds=seconds)
        if found.statuses:
            state.etcdctl = access
            silent = {pod: found.silent.get(pod, answer) for pod, answer in health.silent.items()}
            return replace(
                found, silent={pod: answer for pod, answer in silent.items() if pod not in found.statuses}
            )
    return health


def other_accesses(container: Object, settings: Settings, namespace: str, said: str) -> list[EtcdctlAccess]:
    """Return what is left to try after the first access, beginning with what the tool's words suggest."""
    first, *others = accesses(container, settings, namespace)
    if NO_ENV in said:
        bare = [without_env(access, container) for access in (first, *others)]
        by_shell = [access.model_copy(update={"by_shell": True}) for access in (first, *others)]
        return [*(access for access in bare if not access.clear), *by_shell]
    if NO_SHELL in said:  # to log in; a certificate is enough for the status
        return [access.model_copy(update={"logs_in_as_root": False}) for access in (first, *others)]
    # The client refuses the server's certificate with x509. A server that refuses the client's breaks the connection.
    other_endpoint_first = "x509" in said
    return sorted(others, key=lambda access: (access.cert == first.cert) is not other_endpoint_first)


async def enough_answer(state: PreflightState, health: ClusterHealth) -> bool:
    """Refuse unless a majority follows one leader: as a lost quorum only if the diagnosis says so."""
    voters, answering = state.stateful_set["spec"]["replicas"], len(health.statuses)
    evidence, diagnosis = f"{answering} of {voters} members answer", state.diagnosis
    if len(state.statuses) >= quorum(voters):
        _tell_access(state)
        return True
    not_asked = {
        pod: answer.words for pod, answer in health.silent.items() if not _is_down(state, pod, answer)
    }
    if diagnosis and diagnosis.cure is Cure.RESTORE and answering >= quorum(voters):
        refuse_without_leader(state, health)
    elif diagnosis and diagnosis.cure is Cure.RESTORE:
        evidence += f", not {health.why_silent or 'the missing pods'}: the quorum is lost"
        state.findings.refuse(
            "exactly one failed member", evidence, diagnosis.way_out or NO_QUORUM, fatal=True
        )
    elif not_asked:
        said = list(dict.fromkeys(not_asked.values()))
        evidence += f"; {', '.join(not_asked)} could not be asked: {'; '.join(said)}"
        state.findings.refuse("access to etcd", evidence, way_out(said), fatal=True)
    else:
        evidence += f" and follow {health.followed}, which gives no status: {health.why_silent}"
        slow = "the members are slow, and the quorum may hold: check the load and the disks of their nodes"
        state.findings.refuse("access to etcd", evidence, slow, fatal=True)
    return False


def _tell_access(state: PreflightState) -> None:
    access = state.etcdctl or documented_access(state.tools.settings)
    files = "without TLS" if access.endpoint.startswith("http://") else access.cert
    cleared = f"; cleared: {', '.join(access.clear)}" if access.clear else ""
    state.findings.ok("access to etcd", f"etcdctl at {access.endpoint}, {files}{cleared}")


def refuse_without_leader(state: PreflightState, health: ClusterHealth) -> None:
    """Refuse if enough pods answer, but no member leads: members without a pod count for the quorum, too."""
    voters = state.stateful_set["spec"]["replicas"]
    evidence = (
        f"{len(health.statuses)} of {voters} members answer and follow {health.followed}, so none can list the members;"
        " either an election fails, or a member was added that has not started and counts for the quorum"
    )
    state.findings.refuse("leader", evidence, f"start the member that is missing; {NO_QUORUM}", fatal=True)


def _is_down(state: PreflightState, pod: str, answer: CommandOutcome[MemberStatus]) -> bool:
    return answer.kind is OutcomeKind.NOT_REACHABLE or not container_runs(state.pods[pod], state.container)


def way_out(said: Collection[str]) -> str:
    """Return what mends the first cause that is known among these messages."""
    text = "\n".join(said)
    return next((each for sign, each in WAYS_OUT if sign in text), OTHERWISE)
