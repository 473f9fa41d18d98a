"""Preflight: finds the etcdctl options that reach the members, and explains why members cannot be reached.

A lost quorum is reported only if the members were queried and did not answer, not if the query itself failed.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace

from replace_etcd.cluster import Object
from replace_etcd.diagnosis.judge import NO_QUORUM, RECOVER, recover_instead
from replace_etcd.etcd.command_results import CommandOutcome, OutcomeKind, denial_in
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.health import ClusterHealth, read_statuses
from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.survivors import Survivors, container_runs
from replace_etcd.kubernetes.shapes.etcdctl_access import (
    ROOT_PASSWORD,
    accesses,
    credentials_of,
    documented_access,
)
from replace_etcd.models.etcd_diagnosis import Cure
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.preflight.credentials.access_search import NO_ENV, AccessSearch
from replace_etcd.preflight.state import PreflightState

FILES = "REPLACE_ETCD_CA_FILE, REPLACE_ETCD_CERTIFICATE_FILE and REPLACE_ETCD_KEY_FILE"
LOGIN_FAILED = "authentication failed"
WRONG_PASSWORD = (
    "the password of the etcd user differs from the password in the etcd pods: change the user's password to"  # noqa: S105
    " match with `etcdctl user passwd`, because a corrected Secret reaches a pod only when the pod restarts"
)
NEEDS_ROOT = (
    "the members run, and this says nothing about their quorum: authentication is on, and the etcd pods lack"
    " credentials that etcd accepts. `replace-etcd start` asks as root from a client Pod, which must be able to reach"
    " the members; REPLACE_ETCD_CLIENT_SECRET names root's Secret"
)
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
    Options at which the members deny their status do reach the members, so only other identities are tried then.
    """
    running = [pod for pod in health.silent if container_runs(state.pods[pod], state.container)]
    if health.statuses or not running:
        return health

    async def ask(access: EtcdctlAccess, pods: Collection[str]) -> ClusterHealth:
        place = ReachedBy(state.user_cluster, state.container, access)
        found = await read_statuses(survivors, place, pods, seconds=seconds)
        silent = health.silent | found.silent
        return replace(
            found, silent={pod: answer for pod, answer in silent.items() if pod not in found.statuses}
        )

    if not health.denied:
        said = [answer.words for answer in health.silent.values()]
        search = AccessSearch(state.etcd_container, state.tools.settings, state.namespace, said)
        last: dict[str, CommandOutcome[MemberStatus]] = {}
        for access in search:
            found = await ask(access, running)
            if found.statuses or found.denied:
                state.etcdctl, health = access, found
                break
            last = {pod: found.silent[pod] for pod in running}
            search.failed_with(answer.words for answer in last.values())
        else:
            # A refusal of the variables says more than the missing `env`. Silence does not: they may name no member.
            refused = {
                pod: each for pod, each in last.items() if any(sign in each.words for sign in OF_VARIABLES)
            }
            return replace(health, silent=health.silent | refused)
    for access in _other_identities(state) if health.denied and not health.statuses else ():
        found = await ask(access, health.denied)
        if found.statuses:
            state.etcdctl = access
            return found
    return health


def _other_identities(state: PreflightState) -> list[EtcdctlAccess]:
    """Return the current options with each other identity of the container: root's password, or another certificate."""
    container, settings = state.etcd_container, state.tools.settings
    current = state.etcdctl or documented_access(settings)
    has_password = any(each["name"] in ROOT_PASSWORD for each in credentials_of(container))
    changes: list[Object] = (
        [{"logs_in_as_root": True}] if has_password and not current.logs_in_as_root else []
    )
    keys = {access.cert: access.key for access in accesses(container, settings, state.namespace)}
    changes += [{"cert": cert, "key": key} for cert, key in keys.items() if cert != current.cert]
    return [current.model_copy(update=change) for change in changes]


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
        down = replace(
            health, silent={pod: each for pod, each in health.silent.items() if not each.is_denied}
        )
        evidence = f"{answering + len(health.denied)} of {voters} members answer, so the quorum is lost"
        evidence += f"; no answer from {down.why_silent or 'the missing pods'}"
        state.findings.refuse(
            "exactly one failed member",
            evidence,
            diagnosis.way_out or recover_instead(state.stateful_set),
            fatal=True,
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
    sentence = f"start the member that is missing; {NO_QUORUM}. {RECOVER}"
    state.findings.refuse("leader", evidence, recover_instead(state.stateful_set, sentence), fatal=True)


def _is_down(state: PreflightState, pod: str, answer: CommandOutcome[MemberStatus]) -> bool:
    is_stopped = not (answer.is_denied or container_runs(state.pods[pod], state.container))
    return answer.kind is OutcomeKind.NOT_REACHABLE or is_stopped


def way_out(said: Collection[str]) -> str:
    """Return the remedy for the first known error among these messages of etcdctl or the API server."""
    text = "\n".join(said)
    if denial_in(text):
        return WRONG_PASSWORD if LOGIN_FAILED in text else NEEDS_ROOT
    return next((each for sign, each in WAYS_OUT if sign in text), DEFAULT_REMEDY)
