"""Asks why a member does not reach its peers. No I/O.

A member that logs failed connections shows a symptom. Most often the peer has no pod, or does not run. Only a failed
connection to a peer that runs is evidence against the network.
"""

import math
import re
from collections.abc import Mapping

from replace_etcd.diagnosis.etcd_log import peer_errors
from replace_etcd.diagnosis.etcd_messages import OF_PEERS
from replace_etcd.diagnosis.pod import Finding, seconds_running, seconds_since_exit
from replace_etcd.diagnosis.process import STARTUP_SECONDS, failed_probe, why_silent
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.models.in_words import enumerated
from replace_etcd.observation.value import MemberEvidence, Observation

_WORDS = re.compile(r"[\w.-]+")


def reconsidered(findings: Mapping[str, Finding], observed: Observation) -> dict[str, Finding]:
    """Return the findings by pod, with each symptom of another member's failure named as such."""
    own = {pod: _behind_symptom(each, observed.member(pod), observed) for pod, each in findings.items()}
    if observed.has_majority or not any(_keeps_quorum_away(each) for each in own.values()):
        return own
    return {pod: _behind_probe(each, observed.member(pod), observed) for pod, each in own.items()}


def _behind_symptom(finding: Finding, member: MemberEvidence, observed: Observation) -> Finding:
    if finding.trouble not in OF_PEERS or member.status or _misses_running_peer(member, observed):
        return finding
    own = why_silent(member, observed.now, ignores_peers=True)
    if own.trouble in OF_PEERS:  # etcd exits for lack of peers only when it has no data, and has to join
        text = "crashes: it has no data, and no peer answers from which it could get the data"
        return (
            finding if observed.has_majority or _misses_own_name(member) else Finding(Cause.LOST_DATA, text)
        )
    if own.cause in (Cause.HANGS, Cause.STARTING) and not observed.has_majority:
        return _waiting("runs, and waits for a quorum", member, observed)
    return own


def _behind_probe(finding: Finding, member: MemberEvidence, observed: Observation) -> Finding:
    """A probe that needs the quorum is not the cause, if etcd has come as far as to look for its peers."""
    probe = failed_probe(member)
    has_looked = peer_errors(member.logs.current) or peer_errors(member.logs.previous)
    if finding.cause is Cause.PROBE and has_looked and probes.needs_quorum(observed.container, probe):
        return _waiting(f"is restarted by its {probe}, which needs a quorum", member, observed)
    return finding


def _keeps_quorum_away(finding: Finding) -> bool:
    return finding.cause is not Cause.PROBE and finding.cause.cure in (Cure.REPAIR, Cure.REPLACE)


def _waiting(text: str, member: MemberEvidence, observed: Observation) -> Finding:
    peers = [each for each in observed.members if each.name != member.name]
    down = [each.name for each in peers if not _runs(each)]
    verb = "does" if len(down) == 1 else "do"
    return Finding(
        Cause.STARTING, f"{text}: {enumerated(down)} {verb} not run" if down else text, is_waiting=True
    )


def _misses_running_peer(member: MemberEvidence, observed: Observation) -> bool:
    """Whether the member fails to connect to a peer that has been running long enough to be reached."""
    peers = [each for each in observed.members if each.name != member.name]
    settled = [each for each in peers if _is_settled(each, observed)]
    errors = peer_errors(member.logs.recent or member.logs.current)
    ended = seconds_since_exit(member, observed.now)
    if not member.is_running and math.isfinite(ended):  # a peer may have started after the member's last run
        settled = [each for each in settled if seconds_running(each, observed.now) > ended + STARTUP_SECONDS]
    if len(settled) == len(peers):
        return bool(peers)
    return any(_names(each).intersection(_addresses_in(error)) for error in errors for each in settled)


def _misses_own_name(member: MemberEvidence) -> bool:
    return any(member.name in _addresses_in(error) for error in peer_errors(member.logs.current))


def _runs(member: MemberEvidence) -> bool:
    return member.is_running and (member.node is None or member.node.is_ready)


def _is_settled(member: MemberEvidence, observed: Observation) -> bool:
    has_started = member.status is not None or seconds_running(member, observed.now) >= STARTUP_SECONDS
    return member.is_only_ready or (_runs(member) and has_started)


def _names(member: MemberEvidence) -> set[str]:
    return {member.name, ((member.pod or {}).get("status") or {}).get("podIP", member.name)}


def _addresses_in(error: str) -> set[str]:
    """Return the IP addresses in an error, and the first label of each host name."""
    words = _WORDS.findall(error)
    return {*words, *(word.partition(".")[0] for word in words)}
