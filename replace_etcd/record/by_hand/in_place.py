"""The manual steps for a replacement in place. kubectl can roll back or hand over, but not create the learner Pod.

The commands call shell functions that `names.py` defines, such as `removed`, `voter`, `healthy`, `field` and `stop`.
"""

from replace_etcd.kubernetes.edits.stopped_pod import FINALIZER
from replace_etcd.kubernetes.pods.learner_pod import learner_pod_name
from replace_etcd.models.phase import PAST_THE_REMOVAL, Phase
from replace_etcd.models.record import Record
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.by_hand import next_volume
from replace_etcd.record.by_hand.shell import Step, as_json, command_line, quote
from replace_etcd.record.by_hand.steps import Steps
from replace_etcd.settings import Settings

STATE = (
    f"The finalizer {FINALIZER} may keep {{pods}} stopped, and the new member may run in a Pod of ours. Do not"
    " restart or drain a survivor, and do not remove that finalizer except by the steps below."
)


def state(record: Record, _furthest: Phase) -> str:
    """Describe the state, which is the same in every phase."""
    assert record.target is not None  # noqa: S101 - a record without a target is of the runbook
    return STATE.format(pods=", ".join(record.target.replicas))


def steps(record: Record, target: ReplacementTarget, settings: Settings, furthest: Phase) -> list[Step]:
    """Return the steps that hand the failed pods back to the StatefulSet."""
    return InPlaceSteps(record, target, settings).all(is_removed=furthest in PAST_THE_REMOVAL)


class InPlaceSteps(Steps):
    """The manual steps that release the stopped pods, before the removal or once the new member is a voter."""

    def inspect_node(self) -> list[str]:
        """Return no command: the node was not changed, and the person may not be allowed to read nodes."""
        return []

    def all(self, *, is_removed: bool) -> list[Step]:
        """Return the steps. They stop before any change if the old member is removed and no new member votes yet."""
        target = self.target
        # `others` create the client Pod, if one is needed, and list the members; `check` depends on them.
        names, take_over, *others = self.begin()
        resume = command_line(
            ["replace-etcd", "--local", "take-over", target.user_cluster, "--reason", "WHY"]
        )
        why = f"only replace-etcd can continue, with a kubeconfig and without Temporal: {resume}, then start"
        possible = "removed && voter" if is_removed else "! removed"
        if is_removed and target.other_members:
            # `voter` tests only the first of several new members, so the check always stops the script.
            possible = "false"
        check = Step("Make sure that kubectl is enough.", [f"{possible} || stop {quote(why)}"])
        remove_finalizer = as_json({"metadata": {"$deleteFromPrimitiveList/finalizers": [FINALIZER]}})
        release = Step(
            f"Let the StatefulSet create {', '.join(target.replicas)} again.",
            [
                # Again, because a worker may have continued until the record was taken over.
                check.commands[0],
                f"{self.kubectl} delete pod {quote(learner_pod_name(target.replica))} --ignore-not-found",
                *(
                    f"[ -z \"$(field pod {quote(pod)} '{{.metadata.finalizers}}')\" ] ||\n"
                    f"  {self.kubectl} patch pod {quote(pod)} -p {remove_finalizer}"
                    for pod in target.replicas
                ),
                *(["wait_until healthy"] if is_removed else []),
            ],
        )
        # With `--new-volume`, the run may have left the Pod and the claim with which it tried the new volume.
        last = [*next_volume.discard(self), *self.restore_service(), *self.end(replaced=is_removed)]
        # `check` precedes `take_over`, so that a script that stops there has not locked out the workers.
        return [names, *others, check, take_over, self.delete_utility_pod(), release, *last]
