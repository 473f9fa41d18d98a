"""The manual steps that a rollback and a completion have in common. Each step is safe to repeat.

They are the workflow's steps and compensations, written as shell commands. Each step reads the current state (member
lists, flags, object names) and skips what is already done (docs/symptoms/temporal-is-lost.md).

The commands in this package call shell functions that `names.py` defines, such as `field`, `members` and `stop`.
"""

import json

from replace_etcd.kubernetes.edits.cordon import HOLDER_PREFIX, NODE_LOCK, RUN_PREFIX
from replace_etcd.kubernetes.edits.disruption_budget import INSTEAD_OF, TEMPORARY
from replace_etcd.kubernetes.edits.flag_copy import copy_of
from replace_etcd.kubernetes.edits.headless_service import OURS, restore_by_kubectl
from replace_etcd.kubernetes.edits.out_of_service import OUR_TAINT, TAINT_PREFIX
from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.edits.stateful_set import stateful_set_name
from replace_etcd.kubernetes.objects import ConfigMap, DisruptionBudget, Object
from replace_etcd.kubernetes.pods.client_pod import client_pod, client_pod_name
from replace_etcd.kubernetes.pods.utility_pod import utility_pod_name
from replace_etcd.kubernetes.shapes.flag_in_config_map import needs_copy
from replace_etcd.models.large_database import is_hashed_quickly
from replace_etcd.models.record import TAKEN_BY_HAND, Record
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.by_hand.names import names, pods
from replace_etcd.record.by_hand.shell import Step, as_json, command_line, fed, quote
from replace_etcd.settings import Settings

RECORD_UID = "UID-OF-THE-RECORD"


def take_over(namespace: str, settings: Settings) -> Step:
    """Return the step that locks out all workers: every activity attempt reads the record before any change."""
    patch = f"kubectl -n {quote(namespace)} patch configmap {quote(settings.record)} --type=merge"
    taken = f"""'{{"data":{{"{TAKEN_BY_HAND}":"'"${{USER:-somebody}}"'"}}}}'"""
    return Step(
        "Take over the record, so that replace-etcd changes nothing more, and wait until the last attempt has ended.",
        [
            f"{patch} -p {taken}",
            "wait_until lease_has_ended",
            "record_is_unchanged || stop 'the record has changed: read these instructions again, and start anew'",
        ],
        explanation="This takes half a minute at most."
        " To release the record later, so that a new run continues where you stopped:",
        aside=f"{patch} -p {as_json({'data': {TAKEN_BY_HAND: None}})}",
    )


class Steps:
    """Builds the manual steps for one replacement from its record; the base class of `Rollback` and `Completion`."""

    def __init__(self, record: Record, target: ReplacementTarget, settings: Settings) -> None:
        self.record = record
        self.target = target
        self.settings = settings
        self.kubectl = f"kubectl -n {quote(target.user_cluster)}"
        self.survivor = quote(target.survivors[0].pod)
        self.replica = quote(target.replica)
        self.utility = quote(utility_pod_name(target, settings))
        # False if the runbook does not edit the flag, and changes only the update strategy.
        self.has_flag = target.flag.original != target.flag.existing

    def begin(self) -> list[Step]:
        """Return the first steps: define the shell functions, take over the record, and list the members."""
        target = self.target
        members = Step(
            "List the members, as every survivor sees them.",
            ["members"],
            explanation=f"The old member is {target.member_id} ({target.member_name}). If a survivor does not"
            " answer, stop: the quorum is at risk, and this procedure does not apply.",
        )
        return [
            names(self.record, target, self.settings),
            take_over(target.user_cluster, self.settings),
            *self.client_pod(),
            members,
        ]

    def client_pod(self) -> list[Step]:
        """Return the step that creates the client Pod, which the record owns, if only that Pod may administer etcd."""
        if not self.target.client_secret:
            return []
        name = quote(client_pod_name(self.settings))
        record = self.settings.record
        uid = f"$(field configmap {quote(record)} '{{.metadata.uid}}')"
        owner = ConfigMap({"metadata": {"name": record, "uid": RECORD_UID}})
        manifest = client_pod(self.target, self.settings, owner).json
        return [
            Step(
                f"Create the Pod that administers etcd as its root (Secret {self.target.client_secret}).",
                [
                    f"{self.kubectl} delete pod {name} --ignore-not-found --force --grace-period=0",
                    fed(f'sed "s/{RECORD_UID}/{uid}/"', manifest, into=f"{self.kubectl} create -f -"),
                    f"{self.kubectl} wait --for=condition=ContainersReady pod/{name} --timeout=180s",
                ],
                explanation="An earlier Pod is deleted first, since its node may be dead. If the new Pod does not"
                f" become Ready, `{self.kubectl} describe pod {name}` says why; that says nothing about etcd. The Pod"
                " is deleted together with the record.",
            )
        ]

    def delete_utility_pod(self) -> Step:
        """Return the step that deletes the utility Pod, which must not share the volume with a running member."""
        delete = f"{self.kubectl} delete pod {self.utility} --ignore-not-found --grace-period=1"
        return Step("Delete the utility Pod, and wait until it is gone.", [delete])

    def free_node(self) -> Step:
        """Return the step that removes this replacement's node annotations, and uncordons if no holder is left."""
        target = self.target
        node = quote(target.node)
        our_holder = f"{HOLDER_PREFIX}{target.user_cluster}"
        holders = f"field node {node} '{{.metadata.annotations}}' | grep -o '{HOLDER_PREFIX}[^\":]*'"
        has_other_cordon = f"{holders} | grep -qvxF {quote(our_holder)}"
        lock_differs_from = f"""[ "$(field node {node} '{{.metadata.annotations.{NODE_LOCK}}}')" !="""
        taint_key, run_key = (
            quote(f"{prefix}{target.user_cluster}") for prefix in (TAINT_PREFIX, RUN_PREFIX)
        )
        taint_holders = holders.replace(HOLDER_PREFIX, TAINT_PREFIX)
        has_our_taint = f"field node {node} '{{.spec.taints[*].value}}' | grep -qw {OUR_TAINT.value}"
        return Step(
            f"Uncordon {target.node}, unless another replacement has it cordoned, too.",
            [
                f"if {holders} | grep -qxF {quote(our_holder)}; then",
                f"  {has_other_cordon} || kubectl uncordon {node}",
                f"  kubectl annotate node {node} {quote(f'{our_holder}-')}",
                "fi",
                f"if {taint_holders} | grep -qxF {taint_key}; then",
                f"  {taint_holders} | grep -qvxF {taint_key} || ! {has_our_taint} ||",
                f"    kubectl taint node {node} {OUR_TAINT.key}:NoSchedule-",
                f"  kubectl annotate node {node} {taint_key}-",
                "fi",
                f"! field node {node} '{{.metadata.annotations}}' | grep -qF {run_key} ||",
                f"  kubectl annotate node {node} {run_key}-",
                f"{lock_differs_from} {quote(target.user_cluster)} ] || kubectl annotate node {node} {NODE_LOCK}-",
            ],
            explanation="A cordon or a taint that somebody else made stays.",
        )

    def budget(self) -> list[Step]:
        """Return the step that restores the PodDisruptionBudget from its backup, or deletes the temporary PDB."""
        backup = self.record.backup
        name = self.target.pdb
        if backup is None:
            return []
        pdb = f"pdb {quote(name)}"
        if backup.manifest is None:
            title = "Delete the temporary PodDisruptionBudget: none existed before the replacement."
            create, undo = [], f"{self.kubectl} delete {pdb}"
        else:
            title = f"Restore PodDisruptionBudget {name} from its backup."
            create = [
                f"[ -n \"$(field {pdb} '{{.metadata.name}}')\" ] ||",
                fed(f"{self.kubectl} create", backup.manifest),
            ]
            # In a merge patch, null deletes our `maxUnavailable: 0` if the original had no such field.
            spec = {"maxUnavailable": None} | DisruptionBudget(backup.manifest).spec
            spec.pop("selector", None)
            undo = f"{self.kubectl} patch {pdb} --type=merge -p {as_json({'spec': spec})}"
        is_ours = f"field {pdb} '{{.metadata.annotations}}' | grep -q {TEMPORARY}"
        commands = [
            *create,
            f"if {is_ours} && [ \"$(field {pdb} '{{.spec.maxUnavailable}}')\" = 0 ]; then\n  {undo}\nfi",
            f"if {is_ours}; then {self.kubectl} annotate {pdb} {TEMPORARY}- {INSTEAD_OF}-; fi",
        ]
        explanation = "This is always safe. Whatever somebody else has changed in it stays."
        return [Step(title, commands, explanation=explanation, needs_editable_objects=True)]

    def restore_service(self) -> list[Step]:
        """Return the step that restores the headless Service, if the replacement made it publish not-Ready pods."""
        name = self.target.service_to_widen
        if not name:
            return []
        is_changed = f"field service {quote(name)} '{{.metadata.annotations}}' | grep -q {OURS}"
        title = f"Restore Service {name}, so that it publishes only Ready pods again."
        return [Step(title, [f"if {is_changed}; then {restore_by_kubectl(self.target)}; fi"])]

    def make_copy(self) -> list[str]:
        """Return the command that re-creates the ConfigMap copy with the flag `existing`, if the copy was deleted."""
        target = self.target
        flag = self.target.flag
        if not needs_copy(target):
            return []
        # The manifest is cut after `"data": `. The shell appends the original's edited data, and the last brace.
        manifest = json.dumps({**copy_of(ConfigMap(), target).json, "data": None}).removesuffix("null}")
        key = flag.config_map_key.replace(".", r"\.")  # it has no other character that sed would interpret
        edits = [
            f's/"{key}":"new"/"{key}":"existing"/',
            r"""s/\(initial-cluster-state[\"']*: *[\"']*\)new/\1existing/g""",
        ]
        sed = command_line(["sed", *(word for edit in edits for word in ("-e", edit))])
        data = f"$(field configmap {quote(flag.original)} '{{.data}}' | {sed})"
        return [
            f"[ -n \"$(field configmap {quote(flag.existing)} '{{.metadata.name}}')\" ] ||\n"
            f"""  printf '%s%s}}' {quote(manifest)} "{data}" | {self.kubectl} create -f -"""
        ]

    def delete_copy(self) -> list[Step]:
        """Return the step that deletes the ConfigMap copy with the flag `existing`, once no pod uses that copy."""
        if not needs_copy(self.target):
            return []
        copy = self.target.flag.existing
        original = self.target.flag.original
        delete = f"{self.kubectl} delete configmap {quote(copy)} --ignore-not-found"
        return [Step(f"Delete ConfigMap {copy}: no pod uses this copy of {original} any more.", [delete])]

    def inspect_node(self) -> list[str]:
        """Return the commands that show whether the node is schedulable again."""
        return [f"kubectl get node {quote(self.target.node)} --ignore-not-found"]

    def end(self, *, replaced: bool) -> list[Step]:
        """Return the last steps: check the result, then delete the record."""
        target = self.target
        commands = ["members", f"etcdctl_in {self.survivor} alarm list"]
        commands += [
            f"{self.kubectl} get pdb,statefulset,pods -o wide",
            *self.inspect_node(),
        ]
        explanation = f"{target.replica} still fails; everything else is as it was before."
        if replaced:
            # The record of an earlier release has no size.
            is_small = target.database_bytes > 0 and is_hashed_quickly(target.database_bytes)
            answers = "endpoint status" + ("; etcdctl_in $pod endpoint hashkv" if is_small else "")
            commands.append(f"for pod in {command_line(pods(target))}; do etcdctl_in $pod {answers}; done")
            commands += ["wait_until healthy", "removed"]
            rest = "no alarm, and equal hashes if the revisions are equal" if is_small else "and no alarm"
            explanation = (
                f"There must be {target.voters} started voters, none with the id {target.member_id}, one leader,"
                f" {rest}."
            )
        delete = f"{self.kubectl} delete configmap {quote(self.settings.record)} --ignore-not-found"
        return [
            Step("Check the result.", commands, explanation=explanation),
            *self.delete_copy(),
            Step("Delete the record. This ends the replacement; a new one may be started.", [delete]),
        ]

    def patch_template(self, operations: list[Object]) -> str:
        """Return a command that patches the StatefulSet, and fails unless the StatefulSet has the target's UID."""
        guarded = [tested("/metadata/uid", self.target.stateful_set_uid), *operations]
        name = quote(stateful_set_name(self.target))
        return f"{self.kubectl} patch statefulset {name} --type=json -p {as_json(guarded)}"

    def patch_strategy(self) -> str:
        """Return a command that restores the update strategy, unless somebody else has replaced our `OnDelete`."""
        now = f"$(field statefulset {quote(stateful_set_name(self.target))} '{{.spec.updateStrategy.type}}')"
        patch = self.patch_template([replaced("/spec/updateStrategy", self.target.update_strategy)])
        return f'{{ [ "{now}" = RollingUpdate ] ||\n  {patch}; }}'
