"""The verdict on one run: the fault matrix's judge for the final state, plus invariants for the states in between.

The functions are pure. They know only two things about the faults (`Excuses`): which survivors were killed, since the
kill restarted their containers, and whether a manual kubectl command deleted the PDB or the record.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from itertools import pairwise

from lab.judge import Sighting
from replace_etcd.models.result import Outcome
from tests.support.faults.judge import EXISTING, ON_DELETE, ObservedScenario, judge
from tests.support.faults.observations import Observations, Sample


@dataclass(frozen=True)
class Excuses:
    """Injected faults whose effects look like harm, but are not caused by the product."""

    killed: frozenset[str] = frozenset()
    budget_deleted: bool = False
    budget_lost: bool = False
    """The PDB was deleted before its backup or after its restoration, so the product cannot restore it."""


def verdict(
    scenario: ObservedScenario, observations: Observations, excuses: Excuses, *, keeps_budget: bool
) -> list[str]:
    """Return every violation; an empty list means that the run passed."""
    forgiven = replace(scenario, sightings=without_kills(scenario.sightings, excuses.killed))
    if (
        excuses.budget_lost or (excuses.budget_deleted and scenario.in_place)
    ) and scenario.after.budget is None:
        forgiven = replace(forgiven, before=replace(scenario.before, budget=None))
    return [
        *judge(forgiven),
        *_check_samples(observations.samples, scenario, excuses, keeps_budget),
        *one_at_a_time(observations),
    ]


def ending(member_ids: Collection[str], old_member_id: str) -> Outcome:
    """Derive the outcome from the cluster, not from the result: the failed member is still listed, or was replaced."""
    return Outcome.ROLLED_BACK if old_member_id in member_ids else Outcome.REPLACED


def without_kills(sightings: Collection[Sighting], killed: Collection[str]) -> tuple[Sighting, ...]:
    """Ignore the container restarts of killed survivors; their pods must still be the same."""
    return tuple(replace(seen, restarts=0) if seen.pod in killed else seen for seen in sightings)


def _check_samples(
    samples: list[Sample], scenario: ObservedScenario, excuses: Excuses, keeps_budget: bool
) -> Iterator[str]:
    """Check the invariants on every sample, and report the first violation of each."""
    wanted = len(scenario.before.members)
    rules: dict[str, Callable[[Sample], bool]] = {
        "a survivor is no member": lambda sample: (
            bool(sample.members) and not _survivors_stay(sample, scenario)
        ),
        "the flag is not `existing` while a voter is missing": lambda sample: (
            _removed(sample, scenario) and _voters(sample) < wanted and sample.flag != EXISTING
        ),
        "the strategy is not OnDelete while a voter is missing": lambda sample: (
            _removed(sample, scenario) and _voters(sample) < wanted and sample.strategy != ON_DELETE
        ),
        "there is no PodDisruptionBudget after the removal": lambda sample: (
            _removed(sample, scenario) and not sample.has_budget and not excuses.budget_deleted
        ),
        "there is no PodDisruptionBudget though it was to be kept": lambda sample: (
            keeps_budget and not sample.has_budget and not excuses.budget_deleted
        ),
    }
    if scenario.in_place:
        before = scenario.before
        rules = {
            "a survivor is no member": rules["a survivor is no member"],
            "the StatefulSet is edited": lambda sample: (
                (sample.flag, sample.strategy) != (before.flag, before.strategy)
            ),
            "there is no PodDisruptionBudget": lambda sample: (
                not sample.has_budget and not excuses.budget_deleted
            ),
        }
    for rule, breaks in rules.items():
        breaches = [sample.at for sample in samples if breaks(sample)]
        if breaches:
            yield f"{rule}, seen {len(breaches)} times from {breaches[0]:.1f} s on"


def _removed(sample: Sample, scenario: ObservedScenario) -> bool:
    """Check a sample for the removal.

    Its member list was read after the template, so the list can only be more recent.
    """
    return bool(sample.members) and all(member.id != scenario.old_member_id for member in sample.members)


def _voters(sample: Sample) -> int:
    return sum(member.is_started_voter for member in sample.members)


def _survivors_stay(sample: Sample, scenario: ObservedScenario) -> bool:
    survivors = {member.id for member in scenario.before.members if member.id != scenario.old_member_id}
    return survivors <= {member.id for member in sample.members}


def one_at_a_time(observations: Observations) -> Iterator[str]:
    """Check that nobody takes the record while an attempt may still send changes.

    An attempt may release the record, and the next step may take it at once from a step that has ended with a result.
    """
    for one, other in pairwise(observations.entries):
        taken = one.uid == other.uid and other.attempt not in ("", one.attempt)
        has_ended = one.order in observations.ended and other.order != one.order
        if taken and other.made < one.until and not has_ended:
            early = one.until - other.made
            yield f"the record was taken from {one.chain} by {other.chain} {early:.1f} s before its time was over"
