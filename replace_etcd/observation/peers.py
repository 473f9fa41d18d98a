"""Tries whether a member that complains about its peers can connect to them, and a serving peer to that member.

A log shows only that a connection has failed, at some time and to the address in the member list. `etcdctl` asks for
the status at the URL that the peer advertises now. Whether anything answers that request does not matter: the error
tells a name, a connection and TLS apart.
"""

from dataclasses import replace
from functools import partial

from replace_etcd.errors import CommandFailed
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.command_results import answer_of
from replace_etcd.etcd.etcdctl import NOBODY
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.observation.access import ReachedBy
from replace_etcd.observation.replica import RECENT_SECONDS, recent_log
from replace_etcd.observation.value import (
    CLOSED_BY_PEER,
    NOT_ROUTED,
    MemberEvidence,
    Observation,
    PeerTrial,
    Reach,
)
from replace_etcd.runtime.gather import gather

TRIAL_SECONDS = 2.0
MOST_PEERS = 2
COMPLAINTS = ("prober detected unhealthy status", "health check for peer", "cluster response")
ERRORS = {
    Reach.NO_NAME: ("dial tcp: lookup ",),
    Reach.REFUSED: ("connection refused",),
    Reach.NO_ROUTE: NOT_ROUTED,
    Reach.NO_TRUST: ("x509: ", "remote error: tls: ", "does not look like a TLS handshake"),
    Reach.REACHED: (
        "server preface",
        "frame too large",
        "connection closed",
        "use of closed network connection",
        *CLOSED_BY_PEER,
        "etcdserver: ",
    ),
    Reach.NO_ANSWER: ("deadline exceeded",),
}
"""The words of Go and gRPC, in the order in which they count.

A peer that rejects the caller's certificate often just closes the connection. So `REACHED` clears only the network."""


async def try_peers(etcd: EtcdClient, asked: Observation) -> list[PeerTrial]:
    """Return the trials that had a result. Variables that cannot be unset would send `etcdctl` to another endpoint."""
    running = [each for each in asked.members if each.is_running and not each.is_held]
    outside = [each for each in running if each.name not in asked.following and not each.denies_status]
    if len(running) < 2 or asked.etcdctl is None or asked.etcdctl.already_set:
        return []
    cluster = etcd.tools.cluster
    logs = await gather(*(recent_log(cluster, asked.namespace, each, RECENT_SECONDS) for each in outside))
    serving = [each for each in running if each.name in asked.following]
    pairs = []
    for member, log in zip(outside, logs, strict=True):
        is_cut_off = asked.has_majority and member.status and member.status.leader_id == NOBODY
        if is_cut_off or any(words in log.current for words in COMPLAINTS):
            peers = [each for each in (*serving, *outside) if each is not member]
            pairs += [(member, peer) for peer in peers[:MOST_PEERS]]
            pairs += [(peer, member) for peer in serving[:1]]
        elif member.is_ready and member.has_timed_out:  # it may hang, or only its client port may be blocked
            pairs += [(peer, member) for peer in serving[:1]]
    trials = await gather(*(_try(etcd, asked, asked.etcdctl, *each) for each in pairs))
    return [*filter(None, trials)]


async def _try(
    etcd: EtcdClient, asked: Observation, access: EtcdctlAccess, source: MemberEvidence, peer: MemberEvidence
) -> PeerTrial | None:
    url = asked.advertised_peer_url(peer.name)
    as_peer = _as_peer(access, asked, source.name)
    if not url or (url.startswith("https:") and not (as_peer.cert or as_peer.skips_verification)):
        return None
    place = replace(ReachedBy.of(asked), etcdctl=as_peer, trial_client=None)
    answer = await answer_of(partial(etcd.status, place, source.name, endpoint=url, seconds=TRIAL_SECONDS))
    if answer.error is None:
        return PeerTrial(source.name, peer.name, url, Reach.REACHED)
    said = answer.words if isinstance(answer.error, CommandFailed) else ""
    reach = reach_of(said)
    return PeerTrial(source.name, peer.name, url, reach, said) if reach else None


def reach_of(said: str) -> Reach | None:
    """Return how far the connection has come that has ended with this error; None for an unknown error."""
    return next((reach for reach, errors in ERRORS.items() if any(words in said for words in errors)), None)


def _as_peer(access: EtcdctlAccess, asked: Observation, pod: str) -> EtcdctlAccess:
    option = partial(asked.option_of, pod)
    # etcd ignores the switch if it is given a certificate.
    has_auto_tls = etcd_options(asked.container).is_on("peer-auto-tls") and not option("peer-cert-file")
    update = {
        "cacert": option("peer-trusted-ca-file"),
        "cert": option("peer-client-cert-file") or option("peer-cert-file"),
        "key": option("peer-client-key-file") or option("peer-key-file"),
        "skips_verification": has_auto_tls,
        "logs_in_as_root": False,
    }
    return access.model_copy(update=update)
