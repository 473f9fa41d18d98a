"""Preflight: checks whether the member can be replaced during an unfinished rollout of the StatefulSet.

Damaged data often shows only when a rollout restarts the pod, and the rollout is then stuck at that pod. The
replacement sets `OnDelete` first, so the survivors keep their revisions. Two cases are refused: a rollout that is still
progressing, and a template from which no etcd is known to start, because the new member must start from that template.
"""

import re

from replace_etcd.cluster import Object
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision, revision_of, would_restart
from replace_etcd.kubernetes.ordinals import is_below_partition, ordinal_of, partition_of
from replace_etcd.kubernetes.shapes.pod_template import arguments, is_ready, template_digest
from replace_etcd.models.etcd_diagnosis import Cause, Cure
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.members.resume import is_half_done, only_the_flag_differs
from replace_etcd.preflight.state import PreflightState

NAME = "no rollout"
_CAUSES_IN_THE_DATA = (
    *(Cause.DAMAGED_DATA, Cause.LOST_DATA, Cause.OTHER_CLUSTER),
    *(Cause.DIFFERENT_DATA, Cause.REMOVED),
)
_START_FLAGS = re.compile(r"--?(initial-cluster(-state)?[=\s]+\S+|force-new-cluster(=\S+)?)")
_START_VARIABLES = (
    *("ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTER_STATE"),
    *("ETCD_FORCE_NEW_CLUSTER", "ETCD_START_FROM_SNAPSHOT"),
)


def check_rollout(state: PreflightState) -> None:
    """Refuse while a rollout can restart a survivor, or if nothing shows that etcd starts from the template."""
    behind = [name for name, pod in state.pods.items() if has_other_revision(pod, state.stateful_set)]
    if not behind:
        state.findings.ok(NAME, "every pod has the template's revision")
        return
    evidence = _evidence(state, behind)
    is_editable = state.edit_policy.allows_edits
    edited = is_half_done(state) and is_editable
    if edited and all(only_the_flag_differs(state, state.pods[name]) for name in behind):
        state.findings.warn(NAME, f"{evidence}; only the flag differs, because of an unfinished replacement")
    elif edited and _is_template_of_record(state):
        state.findings.warn(NAME, f"{evidence}; the unfinished replacement has begun with this template")
    elif not is_editable and state.is_removed:  # a rollout may wait for the pod that lacks its member
        state.findings.warn(NAME, f"{evidence}; the new member is needed all the same")
    elif state.cause is not None and state.cause.cure is Cure.WAIT and _would_be_restarted(state):
        evidence += f"; {state.replica} may only be restarting for the rollout"
        state.findings.refuse(NAME, evidence, "wait until the rollout has ended")
    elif behind == [state.replica]:
        state.findings.warn(NAME, f"{evidence}; it is re-created with the template's revision")
    else:
        _judge_rollout(state, behind, evidence)


def _evidence(state: PreflightState, behind: list[str]) -> str:
    strategy = state.stateful_set["spec"]["updateStrategy"]
    if all(is_below_partition(name, state.stateful_set, strategy) for name in behind):
        return f"partition: {partition_of(strategy)} keeps {', '.join(behind)} at an older template"
    return f"pods with another revision than the template: {', '.join(behind)}"


def _judge_rollout(state: PreflightState, behind: list[str], evidence: str) -> None:
    """Record the verdict for the case that at least one survivor has an older revision than the template."""
    findings, waiting = state.findings, _would_be_restarted(state)
    proof = _proof_of_template(state, behind)
    if waiting and state.is_reconciled:
        evidence += f"; its controller would undo OnDelete, so the rollout could restart {', '.join(waiting)}"
        way_out = "wait until the rollout has ended; change nothing in the template while a member is down"
        findings.refuse(NAME, evidence, way_out)
    elif waiting and not _is_stuck_at_failed_pod(state, waiting):
        evidence += f"; the rollout still moves, and restarts {', '.join(waiting)} while a member is down"
        sentence = "stop the rollout now, which restarts no pod, then start again"
        stop = kubectl_commands.stop_rollouts(state.stateful_set)
        findings.refuse(NAME, evidence, state.way_to_edit(sentence, stop))
    elif not proof:
        doubt = "no pod has started from the template, which the new member needs"
        if state.replica not in behind:
            doubt = f"only {state.replica} has the template, which may be why it fails"
        findings.refuse(NAME, f"{evidence}; {doubt}", _way_back(state))
    elif waiting and state.in_place:
        continues = f"the rollout restarts {', '.join(waiting)} once the new member is a Ready voter"
        findings.warn(NAME, f"{evidence}; the rollout stands at {state.replica}; {proof}", continues)
    elif waiting:
        stays = (
            f"updateStrategy stays OnDelete, so that {', '.join(waiting)} keeps running; the result has the"
            " command that continues the rollout"
        )
        findings.warn(NAME, f"{evidence}; the rollout stands at {state.replica}; {proof}", stays)
    elif state.stateful_set["spec"]["updateStrategy"] == ON_DELETE:
        way_out = (
            "nothing restarts them under OnDelete; delete them one at a time once every member is healthy"
        )
        if kubectl_commands.is_without_claims(state.stateful_set):
            way_out = f"nothing restarts them under OnDelete; {kubectl_commands.LOSES_DATA}"
        findings.warn(NAME, f"{evidence}; {proof}", way_out)
    else:
        findings.warn(NAME, f"{evidence}; {proof}")


def _would_be_restarted(state: PreflightState) -> list[str]:
    """Return the survivors that the rollout has yet to restart."""
    found = state.stateful_set
    strategy = found["spec"]["updateStrategy"]
    return [name for name, pod in state.surviving.items() if would_restart(pod, found, strategy)]


def _is_stuck_at_failed_pod(state: PreflightState, waiting: list[str]) -> bool:
    """Whether the StatefulSet controller waits for the failed pod before it restarts any of these survivors.

    With `OrderedReady` the controller waits for every pod that is not Ready. With `Parallel` it updates from the
    highest ordinal down, and waits only for pods that it has already updated, unless `maxUnavailable` allows more than
    one.
    """
    spec = state.stateful_set["spec"]
    if is_ready(state.pods[state.replica]):
        return False
    if spec.get("podManagementPolicy") != "Parallel":
        return True
    at_once = (spec["updateStrategy"].get("rollingUpdate") or {}).get("maxUnavailable", 1)
    return at_once == 1 and all(ordinal_of(name) < ordinal_of(state.replica) for name in waiting)


def _proof_of_template(state: PreflightState, behind: list[str]) -> str:
    """Return the evidence that a new member can start from the template; empty if there is no such evidence."""
    survivors, template = state.surviving, state.stateful_set["spec"]["template"]
    if ahead := [name for name in survivors if name not in behind]:
        return f"the template is proved by {', '.join(ahead)}"
    differs_only_at_start = any(_same_for_a_running_member(pod, template) for pod in survivors.values())
    has_failed_with_it = state.replica not in behind
    if has_failed_with_it and state.cause in _CAUSES_IN_THE_DATA:
        return f"etcd starts from the template in {state.replica}, and fails because of its data"
    # An edit that follows one of our remedies sets OnDelete. Otherwise the rollout itself may have broken the pod.
    if differs_only_at_start and not (
        has_failed_with_it and state.stateful_set["spec"]["updateStrategy"] != ON_DELETE
    ):
        return "the templates differ only in what matters when a member starts"
    return ""


def _is_template_of_record(state: PreflightState) -> bool:
    digest = template_digest(state.stateful_set, state.flag)
    return state.begun is not None and state.begun.template_digest == digest


def _way_back(state: PreflightState) -> WayOut:
    """Return the remedy that reverts to a survivor's template. Only the failed pod is restarted, and only if needed."""
    name, survivor = next(iter(state.surviving.items()))
    commands = kubectl_commands.return_to_template_of(state.stateful_set, survivor)
    # The deletion of a pod on a dead node would never end.
    has_claims = not kubectl_commands.is_without_claims(state.stateful_set)
    may_delete = state.cause is not Cause.NODE_DOWN and has_claims
    if revision_of(state.pods[state.replica]) != revision_of(survivor) and may_delete:
        commands.append(kubectl_commands.delete_pod(state.namespace, state.replica))
    sentence = f"go back to the template of {name}, and see whether {state.replica} still fails"
    return state.way_to_edit(sentence, *commands)


def _same_for_a_running_member(pod: Object, template: Object) -> bool:
    """Whether pod and template are equal apart from init containers, hooks, probes and etcd's bootstrap options."""
    wanted = template["metadata"].get("annotations") or {}
    has = pod["metadata"].get("annotations") or {}
    mine = {container["name"]: _running_part(container) for container in pod["spec"]["containers"]}
    return wanted.items() <= has.items() and all(
        mine.get(container["name"]) == _running_part(container)
        for container in template["spec"]["containers"]
    )


def _running_part(container: Object) -> Object:
    """Return the container's image, command line and variables, without etcd's bootstrap options."""
    variables = [entry for entry in container.get("env") or [] if entry["name"] not in _START_VARIABLES]
    words = _START_FLAGS.sub("", " ".join(arguments(container))).split()
    return {"image": container.get("image"), "words": words, "env": variables}
