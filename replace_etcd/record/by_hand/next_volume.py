"""The manual counterpart of `kubernetes/pods/next_volume.py`: give the trial's volume to the member, or free it.

The *trial* is a claim and a Pod with which a run binds and mounts a member's new volume before the removal.
"""

from replace_etcd.kubernetes.pods.next_volume import WAS_RESERVED
from replace_etcd.kubernetes.pods.volume_trial import volume_trial_name
from replace_etcd.record.by_hand.shell import Step, as_json, quote
from replace_etcd.record.by_hand.steps import Steps


def pass_on(steps: Steps) -> list[str]:
    """Return the commands that reserve the trial's volume for the member's next claim, and delete the trial."""
    target = steps.target
    if not target.trial_claim:
        return []
    reserve = f"{_patch(_reserved_for(target.claim))} || exit"
    return [f"(\n{_for_each_volume(steps, reserve)}\n)", _delete_pod(steps), _delete_claim(steps)]


def discard(steps: Steps) -> list[Step]:
    """Return the step that deletes the trial, if the run has one."""
    target = steps.target
    if not target.trial_claim:
        return []
    delete_with_claim = _patch({"spec": {"persistentVolumeReclaimPolicy": "Delete"}})
    keep = _patch(_reserved_for(target.trial_claim) | {"metadata": {}})
    uid = """$(field pv "$volume" '{.spec.claimRef.uid}')"""
    # A volume whose name contains the claim's UID was provisioned for the trial, and is deleted with the claim.
    # Without a UID the pattern is `/`, which no name contains.
    prepare = f'uid={uid}\ncase $volume in\n*"${{uid:-/}}"*) {delete_with_claim} ;;\n*) {keep} ;;\nesac'
    was_reserved = f"""field pv "$volume" '{{.metadata.annotations.{WAS_RESERVED}}}'"""
    free = (
        f'[ -z "{uid}" ] || continue\n'
        f'if [ -n "$({was_reserved})" ]; then\n  {_patch(_reserved_for(target.claim))}\n'
        f"else\n  {_patch({'spec': {'claimRef': None}})}\nfi"
    )
    commands = [
        _delete_pod(steps),
        _for_each_volume(steps, prepare),
        _delete_claim(steps),
        _for_each_volume(steps, free),
    ]
    explanation = (
        "A volume that was provisioned for the trial is deleted, and any other volume is free again."
    )
    return [Step("Delete the trial of the new volume.", commands, explanation=explanation)]


def _for_each_volume(steps: Steps, command: str) -> str:
    target = steps.target
    fields = '{.spec.claimRef.namespace}/{.spec.claimRef.name} {.metadata.name}{"\\n"}'
    listed = f"kubectl get pv -o {quote(f'jsonpath={{range .items[*]}}{fields}{{end}}')}"
    select_trial_claim = quote(f"s,^{target.user_cluster}/{target.trial_claim} ,,p")
    return f"for volume in $({listed} | sed -n {select_trial_claim}); do\n{command}\ndone"


def _reserved_for(claim: str) -> dict[str, object]:
    # The nulls delete those fields. A `claimRef` without a UID reserves the volume for the next claim of that name.
    reference = {"name": claim, **dict.fromkeys(("apiVersion", "kind", "uid", "resourceVersion"))}
    return {"metadata": {"annotations": {WAS_RESERVED: None}}, "spec": {"claimRef": reference}}


def _patch(change: dict[str, object]) -> str:
    return f'kubectl patch pv "$volume" --type=merge -p {as_json(change)}'


def _delete_pod(steps: Steps) -> str:
    return f"{steps.kubectl} delete pod {quote(volume_trial_name(steps.target, steps.settings))} --ignore-not-found"


def _delete_claim(steps: Steps) -> str:
    return f"{steps.kubectl} delete pvc {quote(steps.target.trial_claim)} --ignore-not-found"
