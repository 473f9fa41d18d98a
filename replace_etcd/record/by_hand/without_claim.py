"""The manual steps after the removal for data on a hostPath or in an emptyDir (`activities/replica_pod.py`).

The pod is deleted, and the template gets `existing`, only once no survivor lists the member.
"""

from replace_etcd.kubernetes.edits.node_pin import PINNED
from replace_etcd.kubernetes.edits.patches import replaced
from replace_etcd.kubernetes.edits.stateful_set import stateful_set_name
from replace_etcd.kubernetes.placement.scheduling import HOSTNAME
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.record.by_hand.completion import UNLESS_LISTED, Completion, CompletionByImage
from replace_etcd.record.by_hand.names import as_printed
from replace_etcd.record.by_hand.shell import Step, as_json, command_line, jsonpath, quote

REVISION = "controller-revision-hash"


class CompletionWithoutClaim(Completion):
    """The steps after the removal if the data does not follow the replica to its next pod."""

    def check_edit(self) -> Step:
        """Return the step that sets `OnDelete` again. The member may still be listed, so the flag and the pod stay."""
        commands = [self.patch_template([replaced("/spec/updateStrategy", ON_DELETE)]), "wait_until observed"]
        return Step("Make sure that updateStrategy is OnDelete.", [*commands, *self._widen_service()])

    def empty_directory(self) -> list[Step]:
        """Return the steps that empty the data directory, and re-create the pod, which waits for the cordoned node."""
        target = self.target
        if target.data_volume.outlives_pod:
            return super().empty_directory()
        recreate = Step(
            f"Cordon {target.node}, and re-create {target.replica}, which deletes its {target.data_volume}.",
            [*self._cordon(), *self._delete_replica()],
            explanation=f"{UNLESS_LISTED} The new pod stays Pending.",
            only_if="absent",
        )
        return [recreate, self.delete_utility_pod()]

    def _delete_replica(self) -> list[str]:
        return [*self._set_existing(), *self._recreate_on_node("--grace-period=3 ")]

    def restore_flag(self) -> list[Step]:
        """Return the steps that restore the template, and label the new pod so that no rollout restarts it."""
        target = self.target
        is_outdated = f"""[ "$(field pod "$pod" '{{.metadata.labels.{REVISION}}}')" != "$(revision)" ]"""
        label = f'{self.kubectl} label pod {self.replica} --overwrite "{REVISION}=$(revision)"'
        survivors = command_line([survivor.pod for survivor in target.survivors])
        adopt = Step(
            f"Label {target.replica} with the template's revision, so that no rollout restarts that pod.",
            [*self._unpin(), f"for pod in {survivors}; do {is_outdated} ||\n  {label}; done"],
            explanation=f"Do not delete the pod: the next pod may start without the data in {target.data_volume}.",
        )
        return [*super().restore_flag(), adopt]

    def _restart_pods(self) -> list[Step]:
        target = self.target
        if not target.data_volume.outlives_pod:
            return []
        commands = [
            "wait_until healthy",
            f"etcdctl_in {self.replica} move-leader {quote(target.survivors[0].member_id)} || true",
            *self._recreate_on_node(""),
            "wait_until healthy",
        ]
        return [
            Step(
                f"Restart {target.replica} on {target.node}, so that it gets the original flag.",
                commands,
                explanation="Leadership is moved away first; `not the leader` is no error here.",
                only_if=f'[ "$(flag_in {self.replica})" = {as_printed(target.flag.existing)} ]',
            )
        ]

    def _recreate_on_node(self, option: str) -> list[str]:
        """Return the commands that delete the pod while the template selects its node, as `recreate_on_node` does."""
        why = f"{self.target.replica} was not re-created on {self.target.node}"
        selected = self._of_template(f"spec/nodeSelector/{HOSTNAME.replace('/', '~1')}")
        return [
            f'{{ [ -n "{selected}" ] ||\n  {self._select(self.target.node_hostname)}; }} &&',
            f"  wait_until observed && {self.kubectl} delete pod {self.replica} --ignore-not-found {option}||",
            f"  stop {quote(why)}",
            f"wait_until {self.kubectl} get pod {self.replica}",
            *self._unpin(),
        ]

    def _unpin(self) -> list[str]:
        pinned = self._of_template(f"metadata/annotations/{PINNED.replace('/', '~1')}")
        return [f'[ -z "{pinned}" ] ||\n  {self._select(None)}', "wait_until observed"]

    def _of_template(self, pointer: str) -> str:
        return f"$(field statefulset {quote(stateful_set_name(self.target))} {jsonpath(f'/spec/template/{pointer}')})"

    def _select(self, hostname: str | None) -> str:
        selector = {"nodeSelector": {HOSTNAME: hostname}}
        template = {"metadata": {"annotations": {PINNED: hostname}}, "spec": selector}
        patch = {"spec": {"updateStrategy": {**ON_DELETE, "rollingUpdate": None}, "template": template}}
        name = quote(stateful_set_name(self.target))
        return f"{self.kubectl} patch statefulset {name} --type=merge -p {as_json(patch)}"


class CompletionByImageWithoutClaim(CompletionWithoutClaim, CompletionByImage):
    """The steps after the removal if the data does not follow the replica, and the etcd image adds the new member."""
