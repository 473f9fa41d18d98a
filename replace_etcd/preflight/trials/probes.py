"""Probes of one member from the pod of another member, which show what the network and DNS let through."""

from dataclasses import replace
from functools import partial

from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.command_results import CommandOutcome, denial_in
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.survivors import LAST_PROBE_SECONDS, PROBE_SECONDS
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.shapes.etcdctl_access import POD
from replace_etcd.models.errors import CommandFailed
from replace_etcd.models.plan import Check, introduced
from replace_etcd.models.target import Survivor
from replace_etcd.observation.access import ReachedBy
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.credentials.root_identity import client_url_patterns
from replace_etcd.preflight.facts import Judged, ReplacedMember, RootClient
from replace_etcd.steps.toolbox import Toolbox

CLIENT_URL_SECONDS = 3.0
DNS_SECONDS = 2


async def probe_failed_member(
    tools: Toolbox, observed: Observation, replaced: ReplacedMember, *, container_is_running: bool
) -> dict[str, CommandOutcome[MemberStatus]]:
    """Ask the failed member from a survivor at each client URL, until that member answers or denies its status.

    Probing a dead member takes the whole timeout. If the container was not running, the member is already known to have
    been down at the first query, so a shorter probe is enough to detect a recovery.
    """
    seconds = PROBE_SECONDS if container_is_running else LAST_PROBE_SECONDS
    ask = partial(
        EtcdClient(tools).status, ReachedBy.of(observed), replaced.survivors[0].pod, seconds=seconds
    )
    probes: dict[str, CommandOutcome[MemberStatus]] = {}
    for url in replaced.member.client_urls:
        try:
            status = await ask(endpoint=url)
        except CommandFailed as error:
            probes[url] = CommandOutcome(error=error)
            if denial_in(str(error)):
                break
        else:
            probes[url] = CommandOutcome(value=status)
            if status.member_id == replaced.member.id:
                break
    return probes


async def try_name(tools: Toolbox, observed: Observation, replaced: ReplacedMember, pod: Pod) -> bool | None:
    """Whether a survivor resolves the name of the failed pod, which is not Ready; None if that cannot be tried."""
    urls = replaced.member.client_urls
    if pod.is_ready or not pod.ip or not urls:
        return None
    survivor = replaced.survivors[0].pod
    answer = await EtcdClient(tools).probe(ReachedBy.of(observed), survivor, urls[0], seconds=DNS_SECONDS)
    return "no such host" not in answer.stderr


async def choose_client_endpoint(
    tools: Toolbox, place: ReachedBy, client: RootClient, survivors: list[Survivor]
) -> Judged[RootClient]:
    """If the members advertise several client URLs, give the client Pod the first URL that a survivor reaches."""
    patterns = client_url_patterns(survivors)
    if not client.secret or client.is_running or len(patterns) < 2:
        return Judged(client, [])
    asking = survivors[0].pod
    asked = survivors[-1].pod
    failures = []
    for pattern in patterns:
        url = pattern.replace(POD, asked)
        try:
            await EtcdClient(tools).status(place, asking, endpoint=url, seconds=CLIENT_URL_SECONDS)
        except CommandFailed as error:
            failures.append(f"{url}: {error}")
        else:
            return Judged(replace(client, endpoint=pattern), [])
    evidence = introduced(f"{asking} reaches no client URL of {asked}", failures)
    warning = Check.warn("client URLs", [*evidence, "the client Pod tries the first URL before the removal"])
    return Judged(client, [warning])
