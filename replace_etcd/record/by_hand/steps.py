"""The steps that rolling back and completing by hand have in common, each safe to repeat.

They are those of `workflows/replace_etcd_replica.py` and its compensations as shell commands. They leave alone what is
done already, and decide by what is there: member lists, flags, names (docs/contract.md).
"""

import json

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.edits.cordon import EXCLUSIVE, HOLDER_PREFIX
from replace_etcd.kubernetes.edits.disruption_budget import TEMPORARY
from replace_etcd.kubernetes.edits.flag_copy import copy_of
from replace_etcd.kubernetes.edits.headless_service import OURS, restore_by_kubectl
from replace_etcd.kubernetes.edits.patches import tested
from replace_etcd.kubernetes.edits.stateful_set import stateful_set_name
from replace_etcd.kubernetes.pods.client_pod import client_pod, client_pod_name
from replace_etcd.kubernetes.pods.utility_pod import utility_pod_name
from replace_etcd.kubernetes.shapes.flag_in_config_map import needs_copy
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.models.record import TAKEN_BY_HAND, Record
from replace_etcd.record.by_hand.names import names, pods
from replace_etcd.record.by_hand.shell import (
    Step,
    as_json,
    command_line,
    fed,
    quote,
)
from replace_etcd.settings import Settings

RECORD_UID = "UID-OF-THE-RECORD"


def take_over(record: Record, namespace: str, settings: Settings) -> Step:
    """After this step no worker changes anything, wherever it runs: each attempt reads the record before a change."""
    patch = f"kubectl -n {quote(namespace)} patch configmap {quote(settings.record)} --type=merge"
    taken = f"""'{{"data":{{"{TAKEN_BY_HAND}":"'"${{USER:-somebody}}"'"}}}}'"""
    return Step(
        "Take over the record, so that no worker changes anything any more, and wait until the last attempt has ended.",
        [
            f"{patch} -p {taken}",
            "wait_until lease_has_ended",
            "record_is_unchanged || stop 'the record has changed: read these instructions again, and start anew'",
        ],
        explanation=f"This takes half a minute at most (the last attempt may act until {record.until:%H:%M:%S} UTC). To"
        " give the record back later, so that a new run continues where you stopped:",
        aside=f"{patch} -p {as_json({'data': {TAKEN_BY_HAND: None}})}",
    )


class Steps:
    """The steps for one replacement."""

    def __init__(self, record: Record, target: ReplacementTarget, settings: Settings) -> None:
        self.record = record
        self.target = target
        self.settings = settings
        self.kubectl = f"kubectl -n {quote(target.user_cluster)}"
        self.survivor = quote(target.survivors[0].pod)
        self.replica = quote(target.replica)
        self.utility = quote(utility_pod_name(target, settings))
        self.has_flag = target.flag.original != target.flag.existing

    def begin(self) -> list[Step]:
        """Define the names, take over the record, list the members."""
        target = self.target
        members = Step(
            "List the members, as every survivor sees them.",
            ["members"],
            explanation=f"The old member is {target.member_id} ({target.member_name}). If a survivor does not answer, stop:"
            " the quorum is at risk, and this procedure does not apply.",
        )
        return [
            names(self.record, target, self.settings),
            take_over(self.record, target.user_cluster, self.settings),
            *self.client_pod(),
            members,
        ]

    def client_pod(self) -> list[Step]:
        """Create the Pod that runs `etcdctl` here, if only that one may administer etcd; the record owns it."""
        if not self.target.client_secret:
            return []
        name, record = quote(client_pod_name(self.settings)), self.settings.record
        uid = f"$(field configmap {quote(record)} '{{.metadata.uid}}')"
        manifest = client_pod(self.target, self.settings, {"metadata": {"name": record, "uid": RECORD_UID}})
        return [
            Step(
                f"Create the Pod that administers etcd as its root (Secret {self.target.client_secret}).",
                [
                    f"{self.kubectl} delete pod {name} --ignore-not-found --force --grace-period=0",
                    fed(f'sed "s/{RECORD_UID}/{uid}/"', manifest, into=f"{self.kubectl} create -f -"),
                    f"{self.kubectl} wait --for=condition=Ready pod/{name} --timeout=180s",
                ],
                explanation="An earlier one is deleted first, since its node may be dead. If the new one does not"
                f" become Ready, `{self.kubectl} describe pod {name}` says why; that says nothing about etcd. The Pod"
                " is deleted together with the record.",
            )
        ]

    def delete_utility_pod(self) -> Step:
        """The member must not share its volume with the utility Pod."""
        delete = f"{self.kubectl} delete pod {self.utility} --ignore-not-found --grace-period=1"
        return Step("Delete the utility Pod, and wait until it is gone.", [delete])

    def free_node(self) -> Step:
        """Remove the annotations of this replacement; the last holder of the cordon uncordons the node."""
        target = self.target
        node, ours = quote(target.node), f"{HOLDER_PREFIX}{target.user_cluster}"
        held = f"field node {node} '{{.metadata.annotations}}' | grep -o '{HOLDER_PREFIX}[^\":]*'"
        others = f"{held} | grep -qvxF {quote(ours)}"
        exclusive = f"""[ "$(field node {node} '{{.metadata.annotations.{EXCLUSIVE}}}')" !="""
        return Step(
            f"Uncordon {target.node}, unless another replacement has it cordoned, too.",
            [
                f"if {held} | grep -qxF {quote(ours)}; then",
                f"  {others} || kubectl uncordon {node}",
                f"  kubectl annotate node {node} {quote(f'{ours}-')}",
                "fi",
                f"{exclusive} {quote(target.user_cluster)} ] || kubectl annotate node {node} {EXCLUSIVE}-",
            ],
            explanation="A cordon that somebody else made stays.",
        )

    def budget(self) -> list[Step]:
        """Create the budget if it is gone, replace the temporary one; this is always safe."""
        backup, name = self.record.backup, self.target.pdb
        if backup is None:
            return []
        if backup.manifest is None:
            temporary = f"field pdb {quote(name)} '{{.metadata.annotations}}' | grep -q {TEMPORARY}"
            delete = f"if {temporary}; then {self.kubectl} delete pdb {quote(name)}; fi"
            title = "There was no PodDisruptionBudget: delete the temporary one."
            return [Step(title, [delete], needs_editable_objects=True)]
        verb = f"verb=create; [ -z \"$(field pdb {quote(name)} '{{.metadata.name}}')\" ] || verb=replace"
        return [
            Step(
                f"Restore PodDisruptionBudget {name} from its backup.",
                [verb, fed(f'{self.kubectl} "$verb"', backup.manifest)],
                explanation="This is always safe. If somebody has changed it on purpose since, leave this step out.",
                needs_editable_objects=True,
            )
        ]

    def restore_service(self) -> list[Step]:
        """The headless Service, if it names all pods only for the replacement."""
        name = self.target.service_to_widen
        if not name:
            return []
        is_changed = f"field service {quote(name)} '{{.metadata.annotations}}' | grep -q {OURS}"
        title = f"Let Service {name} name only Ready pods again."
        return [Step(title, [f"if {is_changed}; then {restore_by_kubectl(self.target)}; fi"])]

    def make_copy(self) -> list[str]:
        """Create the copy of the ConfigMap that has the flag, with `existing`, if somebody has deleted it."""
        target, flag = self.target, self.target.flag
        if not needs_copy(target):
            return []
        manifest = json.dumps({**copy_of({}, target), "data": None}).removesuffix("null}")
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
        """Delete that copy, which no pod starts with any more."""
        if not needs_copy(self.target):
            return []
        copy, original = self.target.flag.existing, self.target.flag.original
        delete = f"{self.kubectl} delete configmap {quote(copy)} --ignore-not-found"
        return [Step(f"Delete ConfigMap {copy}: no pod uses this copy of {original} any more.", [delete])]

    def end(self, *, replaced: bool) -> list[Step]:
        """Check the result, then delete the record."""
        target = self.target
        commands = ["members", f"etcdctl_in {self.survivor} alarm list"]
        commands += [
            f"{self.kubectl} get pdb,statefulset,pods -o wide",
            f"kubectl get node {quote(target.node)} --ignore-not-found",
        ]
        explanation = f"{target.replica} still fails; everything else is as it was before."
        if replaced:
            answers = "endpoint status; etcdctl_in $pod endpoint hashkv"
            commands.append(f"for pod in {command_line(pods(target))}; do etcdctl_in $pod {answers}; done")
            commands += ["wait_until healthy", "removed"]
            explanation = (
                f"There must be {target.voters} started voters, none with the id {target.member_id}, one leader, no alarm,"
                " and equal hashes if the revisions are equal."
            )
        delete = f"{self.kubectl} delete configmap {quote(self.settings.record)} --ignore-not-found"
        return [
            Step("Check the result.", commands, explanation=explanation),
            *self.delete_copy(),
            Step(
                "Delete the record. This ends the replacement; a new one may be started.",
                [delete],
            ),
        ]

    def patch_template(self, operations: list[Object]) -> str:
        """Return a command that patches the StatefulSet, if it is still the one of the plan."""
        guarded = [tested("/metadata/uid", self.target.stateful_set_uid), *operations]
        name = quote(stateful_set_name(self.target))
        return f"{self.kubectl} patch statefulset {name} --type=json -p {as_json(guarded)}"
