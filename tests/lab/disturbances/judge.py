"""The promises to etcd's client, as pure functions of what the lab's client has seen.

The judge believes nothing of the product. It reads the plan and the outcome only as claims that have to be true.
"""

import itertools
import re
from dataclasses import dataclass

from lab.judge import lost_writes
from lab.models import Probe
from replace_etcd.models.result import Outcome

SUCCESSES = (Outcome.RECOVERED, Outcome.REPLACED)
HAND_OVERS = ("hand_over_member", "hand_over_added_member")
PAUSE = "etcd pauses|with a pause|pause etcd|stop .*every member"
EXPIRY = "a lease .* can expire"
RETURN_OF_ALARM = "a member that returns .* can raise the alarm again"
RETURN_TO_OLD_DATA = "return to the data from before"
LONGEST_ELECTION = 20
"""In probes, which get fewer on a slow machine. An outage of running members counts only if it is longer."""


@dataclass(frozen=True)
class Promise:
    """What the client may expect at one moment."""

    members: frozenset[str]
    before: Probe
    """What the client got during the trouble, or after a cure that was not the run's."""
    cost: frozenset[str] = frozenset()
    """The members that the disturbance itself may stop."""
    plan: tuple[str, ...] = ()
    """The clauses that were approved."""
    is_outdated: bool = False
    """Whether the trouble was gone when the plan was approved. Such a plan excuses nothing."""
    new_voters: frozenset[str] = frozenset()
    """The members that the run has given a vote. The client does not reach such a member in a learner Pod."""

    def announces(self, pattern):
        return not self.is_outdated and any(re.search(pattern, clause) for clause in self.plan)

    def is_quorum(self, members):
        return len(members) > len(self.members) // 2

    @property
    def serving(self):
        """The members that would serve without the run."""
        spared = self.before.reading - self.cost
        return spared if self.is_quorum(spared | self.new_voters) else frozenset()


def at_rest(promise, probe, outcome=None):
    """Judge the moment at which a run has ended, holds or makes no progress. By then, every pause has to be over."""
    is_success = outcome in SUCCESSES
    owed = promise.members - promise.cost if is_success else promise.serving
    may_be_full_again = promise.announces(RETURN_OF_ALARM) and probe.reading == promise.members
    owes_writes = (is_success and not may_be_full_again) or (owed and promise.before.accepts_writes)
    state = f"the outcome is {outcome}" if outcome else "the run waits"
    if silent := owed - probe.reading:
        return [f"{state}, but reads fail on {_listed(silent)}"]
    return [f"{state}, but writes fail"] if owes_writes and not probe.accepts_writes else []


def after_vote(progress, survivor):
    """Judge a run at rest whose survivor has gone down after the vote. Only a hand-over may wait for that survivor."""
    if progress.outcome not in SUCCESSES:
        is_needed = progress.current in HAND_OVERS
        return (
            []
            if is_needed
            else [f"the new member votes, but the run is {progress.outcome or progress.phase}"]
        )
    is_named = f"another problem: {survivor}" in progress.reason and progress.situation.remedy
    return [] if is_named else [f"the result does not name {survivor} apart, or has no next step"]


def meanwhile(timeline):
    """Judge the probes of a whole run, each with the promise of its moment."""
    found = []
    for promise, probe in timeline:
        stopped = probe.stopped & promise.serving
        has_quorum = probe.reading or promise.is_quorum(promise.members - probe.stopped - promise.cost)
        if stopped and promise.is_outdated:
            found.append("a member was stopped by a plan whose trouble was gone")
        elif stopped and not has_quorum and not promise.announces(PAUSE):
            found.append(f"the stop of {_listed(stopped)} cost the quorum, and the plan had no pause")
    outages = itertools.groupby(itertools.starmap(_is_unplanned_outage, timeline))
    if any(is_outage and len([*probes]) > LONGEST_ELECTION for is_outage, probes in outages):
        found.append("etcd did not serve for longer than an election, and the plan had no pause")
    return [*dict.fromkeys(found)]


def _is_unplanned_outage(promise, probe):
    serves = probe.accepts_writes if promise.before.accepts_writes else probe.reading
    return bool(promise.serving) and not serves and not promise.announces(PAUSE)


def losses(promise, evidence, reading, early_writes):
    """Judge writes, leases and watches. `reading` are the members that serve; `early_writes` precede the trouble."""
    owed = early_writes if promise.announces(RETURN_TO_OLD_DATA) else evidence.acknowledged
    lost = lost_writes(owed, evidence.read)
    found = [
        f"{member} lacks {lost[member]} acknowledged writes" for member in sorted(reading) if lost.get(member)
    ]
    found += [f"the keys of {member} could not be read" for member in sorted(reading - lost.keys())]
    if not reading and lost and all(lost.values()):
        found.append("no member that answers has every acknowledged write")
    clients = evidence.clients
    # A follower forwards renewals to its leader, also to one that the disturbance has frozen.
    if promise.cost or promise.announces(f"{PAUSE}|{EXPIRY}"):
        clients = clients.model_copy(update={"lost_leases": []})
    return found + clients.findings()


def _listed(members):
    return ", ".join(sorted(members))
