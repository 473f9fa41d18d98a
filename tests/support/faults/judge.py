"""Judges a replacement by what was observed. The functions are pure, and know neither the traffic nor the faults.

Some rules depend on the outcome of the replacement, and others always apply. Each violated rule returns one sentence,
so an empty list means that the scenario passed. The judge has its own tests with good and bad scenarios.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from lab.judge import Sighting, lost_writes, restarts
from replace_etcd.models.result import Outcome

Json = dict[str, Any]
ON_DELETE = {"type": "OnDelete"}
EXISTING = "existing"
EVERYTHING_BACK = (Outcome.ROLLED_BACK, Outcome.CANCELLED, Outcome.REFUSED, Outcome.DECLINED)


@dataclass(frozen=True)
class Listed:
    """A member as etcd lists it."""

    id: str
    name: str
    learner: bool = False

    @property
    def is_started_voter(self) -> bool:
        """Whether the member is a voter that has started."""
        return bool(self.name) and not self.learner


@dataclass(frozen=True)
class Pod:
    """A pod of the StatefulSet, with the value of `--initial-cluster-state` in its arguments."""

    flag: str
    ready: bool


@dataclass(frozen=True)
class ClusterState:
    """The state of everything that a replacement touches, at one moment."""

    budget: Json | None
    """The spec of the PodDisruptionBudget."""
    flag: str
    strategy: Json
    template: Json
    pods: Mapping[str, Pod]
    unschedulable: bool
    members: tuple[Listed, ...]
    on_disk: frozenset[str]
    """The replicas with `member/` in their data directory."""
    marks: tuple[str, ...] = ()
    """The product's annotations on any object, as `OBJECT: KEY`."""
    utility_pods: tuple[str, ...] = ()
    held: tuple[str, ...] = ()
    """The pods with a finalizer, and the learner Pod."""
    trial: tuple[str, ...] = ()
    """The claim and the volume of a move's trial. Like a stopped pod, they stay only for an unfinished replacement."""
    recorded: str | None = None
    """The reason in the record; None if there is no record, and empty if the record has no reason."""


@dataclass(frozen=True)
class ObservedScenario:
    """The observations of one scenario, from before the first step to after the last."""

    failed: str
    old_member_id: str
    before: ClusterState
    after: ClusterState
    outcome: Outcome
    removed: tuple[str, ...]
    """The id of every member that was ever removed."""
    sightings: tuple[Sighting, ...]
    acknowledged: frozenset[str]
    read: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The keys that each member has locally."""
    in_place: bool = False


def judge(scenario: ObservedScenario) -> list[str]:
    """Return every violation in a scenario."""
    found = [*_never(scenario), *_always(scenario)]
    if scenario.outcome is Outcome.REPLACED:
        found += _replaced(scenario)
    elif scenario.outcome in EVERYTHING_BACK:
        found += _as_before(scenario)
    elif scenario.in_place:
        found += _template_as_before(scenario)
        return [*found, *([] if scenario.after.recorded else ["no reason is recorded"])]
    else:
        found += _at_rest(scenario)
    found += [f"pod {name} is left from the procedure in place" for name in scenario.after.held]
    if not _says_why_trial_stays(scenario):
        found += [f"the trial of a new volume is left: {name}" for name in scenario.after.trial]
    return found


def _says_why_trial_stays(scenario: ObservedScenario) -> bool:
    """After the removal, the trial keeps the new volume for the run that finishes the replacement."""
    is_unfinished = scenario.outcome not in (Outcome.REPLACED, *EVERYTHING_BACK)
    return is_unfinished and "keeps the new volume" in (scenario.after.recorded or "")


def _never(scenario: ObservedScenario) -> Iterator[str]:
    """Check the rules that no outcome may violate."""
    for identity in scenario.removed:
        if identity != scenario.old_member_id:
            yield f"member {identity} was removed, not only the pinned {scenario.old_member_id}"
    for name, count in restarts(scenario.sightings, scenario.failed).items():
        yield f"survivor {name} was restarted {count} times"
    voters = [member.name for member in scenario.after.members if member.is_started_voter]
    unread = [name for name in voters if name not in scenario.read and name != _still_failed(scenario)]
    if unread:
        yield f"voters that do not answer: {', '.join(unread)}"
    read = {name: keys for name, keys in scenario.read.items() if name in voters}
    for name, count in lost_writes(scenario.acknowledged, read).items():
        if count:
            yield f"{name} lacks {count} of {len(scenario.acknowledged)} acknowledged writes"
    for name in voters:
        if name not in scenario.after.on_disk and (
            name in scenario.before.on_disk or name != _still_failed(scenario)
        ):
            yield f"voter {name} has no member/ on its disk"


def _still_failed(scenario: ObservedScenario) -> str:
    """Return the failed replica while it is listed under its old id; it need not respond or have data."""
    listed = any(member.id == scenario.old_member_id for member in scenario.after.members)
    return scenario.failed if listed else ""


def _always(scenario: ObservedScenario) -> Iterator[str]:
    """Check what must be restored after every outcome."""
    before, after = scenario.before, scenario.after
    strict = _lets_nobody_go(scenario) and not scenario.in_place
    if after.budget != before.budget and not strict:
        yield f"the PodDisruptionBudget is {after.budget}, not {before.budget}"
    if _waits_for_a_voter(scenario) and not strict and not (scenario.in_place and after.held):
        yield f"the PodDisruptionBudget is {after.budget}: a survivor may go while the new member is no voter"
    if after.unschedulable != before.unschedulable:
        yield f"the node is {'un' if after.unschedulable else ''}schedulable, unlike before"
    for mark in after.marks:
        if mark not in before.marks and not (strict and mark.startswith("budget: ")):
            yield f"an annotation is left: {mark}"
    for name in after.utility_pods:
        yield f"the utility Pod {name} is left"
    if set(after.pods) != set(before.pods):
        yield f"the pods are {sorted(after.pods)}, not {sorted(before.pods)}"


def _waits_for_a_voter(scenario: ObservedScenario) -> bool:
    """Whether a new member is listed but is no voter yet. Its pod may be Ready, and then counts for a PDB."""
    return any(
        member.id != scenario.old_member_id and not member.is_started_voter
        for member in scenario.after.members
    )


def _lets_nobody_go(scenario: ObservedScenario) -> bool:
    """Check for the strict PDB, the only one that may stay: after the removal, while a voter is missing."""
    voters = sum(
        member.is_started_voter and member.id != scenario.old_member_id for member in scenario.after.members
    )
    removed = all(member.id != scenario.old_member_id for member in scenario.after.members)
    strict = (scenario.after.budget or {}).get("maxUnavailable") == 0
    return strict and removed and voters < len(scenario.before.members)


def _template_as_before(scenario: ObservedScenario) -> Iterator[str]:
    before, after = scenario.before, scenario.after
    if after.flag != before.flag:
        yield f"the flag of the template is {after.flag}, not {before.flag}"
    elif after.template != before.template:
        yield "the template is not as before"
    if after.strategy != before.strategy:
        yield f"the update strategy is {after.strategy}, not {before.strategy}"
    for name, pod in after.pods.items():
        if pod.flag != before.flag:
            yield f"pod {name} carries {pod.flag} in its arguments, not {before.flag}"


def _replaced(scenario: ObservedScenario) -> Iterator[str]:
    yield from _template_as_before(scenario)
    if scenario.after.recorded is not None:
        yield "the record is left"
    members = scenario.after.members
    if any(member.id == scenario.old_member_id for member in members):
        yield f"the pinned member {scenario.old_member_id} is still listed"
    voters = sum(member.is_started_voter for member in members)
    wanted = len(scenario.before.members)
    if voters != wanted or len(members) != wanted:
        yield f"{voters} started voters of {len(members)} members, not {wanted}"
    for name, pod in scenario.after.pods.items():
        if not pod.ready:
            yield f"pod {name} is not Ready"


def _as_before(scenario: ObservedScenario) -> Iterator[str]:
    yield from _template_as_before(scenario)
    if scenario.after.recorded is not None:
        yield "the record is left"
    if set(scenario.after.members) != set(scenario.before.members):
        yield f"the members are {scenario.after.members}, not {scenario.before.members}"


def _at_rest(scenario: ObservedScenario) -> Iterator[str]:
    """Check a run that stopped after the removal.

    No restarts, `existing` until all are voters, and a recorded reason.
    """
    before, after = scenario.before, scenario.after
    if not after.recorded:
        yield "no reason is recorded"
    if after.strategy not in (ON_DELETE, before.strategy):
        yield f"the update strategy is {after.strategy}"
    whole = sum(member.is_started_voter for member in after.members) == len(before.members)
    whole = whole and all(member.id != scenario.old_member_id for member in after.members)
    if after.flag != EXISTING and not whole:
        yield f"the flag of the template is {after.flag} while a voter is missing"
    differing = [name for name, pod in after.pods.items() if pod.flag != after.flag]
    if differing and after.strategy != ON_DELETE:
        yield f"a rollout would restart {', '.join(differing)}: the update strategy is {after.strategy}"
