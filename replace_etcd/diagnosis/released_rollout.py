"""Says what a rollout does to the survivors once a run has cured the failed pods, for every kind of run. No I/O.

A rollout waits for a pod that is not Ready, and consults neither etcd nor a PodDisruptionBudget. If the rollout has
cost that pod its member, its data or its start, the next pod would have the same fate.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from replace_etcd.diagnosis.causes.scaled_up import scale_up_of
from replace_etcd.diagnosis.changes.owners import before_an_edit
from replace_etcd.diagnosis.evidence.hooks import has_hook, may_run_harmful_hook
from replace_etcd.diagnosis.evidence.pod_deletion import is_outdated
from replace_etcd.diagnosis.incident import ObservedIncident
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision, would_restart
from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.kubernetes.ordinals import ordinal_of
from replace_etcd.models.etcd_diagnosis import Cause, Cure, Trait
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.remedy import START_AGAIN, Remedy

NAME = "no rollout"
KEEP_STOPPED = (
    "keep updateStrategy OnDelete, and delete no pod, until you have corrected or reverted the template"
)
_OF_ONE_POD = (Cause.DAMAGED_DATA, Cause.DIFFERENT_DATA, Cause.NODE_DOWN, Cause.NOT_PROMOTED)
"""The causes that a restart with another template does not bring about."""


@dataclass(frozen=True)
class Rollout:
    """A rollout, as far as it concerns a run that cures some pods and leaves the survivors alone."""

    waiting: list[str]
    """The survivors that the rollout has yet to restart."""
    is_moving: bool = False
    """Whether the rollout restarts a survivor even while the failed pods are down."""
    damage: str = ""
    """What a failed pod has lost since it got the new template, unless the template is known to be innocent."""

    @property
    def danger(self) -> str:
        """Why the rollout has to be stopped before the run; empty if it may go on."""
        if not self.waiting:
            return ""
        waiting = enumerated(self.waiting)
        if self.is_moving:
            return f"the rollout still moves, and restarts {waiting} while a member is down"
        if self.damage:
            return f"{self.damage}; once that pod is Ready, the rollout may do the same to {waiting}"
        return ""

    @property
    def release(self) -> str:
        """What follows a run that leaves the update strategy alone."""
        return f"the StatefulSet restarts {enumerated(self.waiting)} once the other pods are Ready"


def rollout_of(
    stateful_set: StatefulSet, survivors: Mapping[str, Pod], failed: Collection[Pod], damage: str = ""
) -> Rollout:
    """Return the rollout under the present update strategy."""
    strategy = stateful_set.update_strategy
    waiting = [name for name, pod in survivors.items() if would_restart(pod, stateful_set, strategy)]
    is_stuck = any(_stands_at(stateful_set, pod, waiting) for pod in failed)
    return Rollout(waiting, not is_stuck, damage)


def rollout_in(incident: ObservedIncident) -> Rollout:
    """Return the rollout that a run would release by curing every failed member. A missing pod is not Ready."""
    observed = incident.observed
    survivors = {
        member.name: member.pod
        for member in observed.members
        if member.pod
        and member.name not in incident.findings
        and is_outdated(member.pod, observed.stateful_set)
    }
    failed = [observed.pods.get(name) or Pod({"metadata": {"name": name}}) for name in incident.findings]
    return rollout_of(observed.stateful_set, survivors, failed, damage_by_rollout(incident))


def damage_by_rollout(incident: ObservedIncident) -> str:
    """Return what the first failed pod with the new template has lost; empty if no such failure is the rollout's.

    A survivor with the new template shows that etcd starts. It does not show that a member outlasts the restart,
    because that survivor may have been replaced already. A pod of an unfinished replacement shows nothing, and
    neither does a pod that a scale-up has added.
    """
    observed = incident.observed
    stateful_set = observed.stateful_set
    others = [pod for name, pod in observed.pods.items() if name not in incident.findings]
    behind = [pod for pod in others if is_outdated(pod, stateful_set)]
    if not behind or observed.unfinished_replacement or observed.held or scale_up_of(incident):
        return ""
    hook_may_remove = any(map(has_hook, behind)) and may_run_harmful_hook(observed)
    for name, finding in incident.findings.items():
        member, cause = observed.member(name), finding.cause
        if member.pod is None or has_other_revision(member.pod, stateful_set):
            continue
        if cause is Cause.REMOVED:
            # Without a hook, somebody has removed the member because of its failure.
            if hook_may_remove or incident.alone(member).cause not in _OF_ONE_POD:
                return f"{name} has the new template, and has lost its member"
        elif cause in _OF_ONE_POD or cause.cure not in (Cure.REPLACE, Cure.REPAIR):
            continue
        elif cause.has(Trait.UNSOUND_DATA):
            return f"{name} has the new template, and has lost its data"
        elif behind == others:
            return f"only {name} has the new template, and does not serve"
    return ""


def remedy_to_stop(stateful_set: StatefulSet, rollout: Rollout, then: str = "diagnose again") -> Remedy:
    """Return the patch that sets `OnDelete`. It notes no former strategy, so no run resumes that rollout."""
    stop = Remedy.of(
        "stop the rollout now, which restarts no pod", kubectl_commands.stop_rollouts(stateful_set)
    )
    remedy = stop.then_start_again() if then == START_AGAIN else stop.then(then)
    last = KEEP_STOPPED if rollout.damage else kubectl_commands.strategy_afterwards(stateful_set)
    return before_an_edit(stateful_set, remedy.then(last))


def _stands_at(stateful_set: StatefulSet, failed: Pod, waiting: list[str]) -> bool:
    """Whether the StatefulSet controller waits for the failed pod before it restarts any of these survivors.

    With `OrderedReady` the controller waits for every pod that is not Ready. With `Parallel` it updates from the
    highest ordinal down, and waits only for pods that it has already updated, unless `maxUnavailable` allows more than
    one.
    """
    if failed.is_ready:
        return False
    if stateful_set.is_ordered:
        return True
    at_once = stateful_set.update_strategy.max_unavailable
    return at_once in (None, 1) and all(ordinal_of(name) < ordinal_of(failed.name) for name in waiting)
