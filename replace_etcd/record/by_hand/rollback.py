"""The manual steps that roll back a replacement before the removal.

They keep the order of the workflow's rollback (docs/contributors/safety.md#stop-and-resume, rule 2).
"""

from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.edits.stateful_set import restore_hooks, stateful_set_name
from replace_etcd.kubernetes.objects import UpdateStrategy
from replace_etcd.kubernetes.ordinals import ordinal_of
from replace_etcd.models.in_words import in_words
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.record.by_hand.names import as_printed
from replace_etcd.record.by_hand.shell import Step, command_line, quote
from replace_etcd.record.by_hand.steps import Steps


class Rollback(Steps):
    """The manual steps that restore the state before the replacement. The failed member still fails afterwards."""

    def check_member_is_listed(self) -> Step:
        """Return the step that stops the script if the member is removed, because no rollback is possible then."""
        why = f"member {self.target.member_id} is removed, so nothing can be rolled back: ask the vendor's support"
        return Step("Make sure that the member is not removed.", [f"! removed || stop {quote(why)}"])

    def restore_template(self) -> Step:
        """Return the step that restores the flag, and then the strategy unless a rollout would restart a survivor."""
        flag, target = self.target.flag, self.target
        survivors = command_line([survivor.pod for survivor in target.survivors])
        why = "a survivor was restarted with the flag existing, and a rollout would restart it again: ask for help"
        guard = (
            f'for pod in {survivors}; do [ "$(flag_in "$pod")" != {as_printed(flag.existing)} ]'
            f" || stop {quote(why)}; done"
        )
        # Only with a claim: without one, a survivor may have kept `existing` from its own earlier replacement.
        guards = [guard] if target.data_volume.follows_replica else []
        if not self.has_flag:
            return Step("Restore the update strategy.", self._restore_strategy(), needs_editable_objects=True)
        restore = [tested(flag.path, flag.existing), replaced(flag.path, flag.original), *restore_hooks(flag)]
        patch = self.patch_template([*restore, replaced("/spec/updateStrategy", ON_DELETE)])
        return Step(
            "Restore the flag, and then the update strategy.",
            [
                *guards,
                f'[ "$(flag)" = {as_printed(flag.original)} ] ||\n  {patch}',
                *self._restore_strategy(),
            ],
            explanation=f"Afterwards the flag is {flag.original},"
            f" and the update strategy has {in_words(target.update_strategy)}.",
            needs_editable_objects=True,
        )

    def _restore_strategy(self) -> list[str]:
        """Restore the strategy unless a survivor has an older revision, as in a rollout stuck at the failed pod."""
        patch = self.patch_strategy()
        checks = [self.is_spared(each.pod) for each in self.target.survivors]
        if self.target.update_strategy == ON_DELETE:
            return [patch, "wait_until observed"]
        why = "updateStrategy stays OnDelete, because a rollout would restart a survivor"
        restore = f"if {' && '.join(checks)}; then\n  {patch}\nelse\n  echo {quote(why)}\nfi"
        return ["wait_until observed", restore, "wait_until observed"]

    def is_spared(self, pod: str) -> str:
        """Return a shell test of whether a rollout leaves the pod running. A partition counts from `ordinals.start`."""
        revision = "'{.metadata.labels.controller-revision-hash}'"
        is_current = f'[ "$(field pod {quote(pod)} {revision})" = "$(revision)" ]'
        if not (partition := UpdateStrategy(self.target.update_strategy).partition):
            return is_current
        start = f"$(field statefulset {quote(stateful_set_name(self.target))} '{{.spec.ordinals.start}}')"
        return f"{{ [ {ordinal_of(pod)} -lt $(({start} + {partition})) ] || {is_current}; }}"

    def restore_pod(self) -> Step:
        """Return the step that deletes the failed pod if it was re-created with `existing`.

        A listed member that starts with `existing` and an empty directory would rejoin having forgotten its Raft votes.
        """
        existing = as_printed(self.target.flag.existing)
        delete = f"{self.kubectl} delete pod {self.replica} --ignore-not-found --grace-period=3"
        return Step(
            f"If {self.target.replica} was re-created with the flag existing, delete it, so that it gets the old flag.",
            [
                f'[ "$(flag_in {self.replica})" != {existing} ] || {delete}',
                f"wait_until has_old_flag {self.replica}",
            ],
            explanation="The pod fails as it did before the replacement; only its flag matters.",
        )
