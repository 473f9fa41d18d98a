"""Says where the snapshot goes, and whether the member's removal waits for that copy. No I/O."""

from collections.abc import Iterable
from pathlib import Path

from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.plan import SNAPSHOT, Check, Verdict
from replace_etcd.models.target import ReplacementTarget


def describe_copy(size: int, directory: Path, *, is_local: bool, may_be_later: bool) -> str:
    """Describe the copy as a clause for the plan, such as "copy the snapshot (…) to /backups on the worker; …"."""
    machine = "this machine" if is_local else "the worker"
    when = "waits for that only if no Pod can keep the snapshot" if may_be_later else "waits for that copy"
    what = f"the snapshot (all of etcd's data, {size_in_words(size)})"
    return f"copy {what} to {directory} on {machine}; the removal {when}"


def may_stay_in_pod(target: ReplacementTarget, survivors: Iterable[Pod]) -> bool:
    """Whether the learner Pod may keep the snapshot beyond the removal. Only the running Pod shows whether it can."""
    is_alone = all(survivor.node_name != target.node for survivor in survivors)
    return is_alone and target.has_one_pod and target.joining.workflow_adds_member


def with_copy(checks: Iterable[Check], clause: str) -> list[Check]:
    """Add the clause to the snapshot's check, from which the plan's overview takes it."""
    return [
        Check.ok(SNAPSHOT, [check.evidence, clause])
        if check.name == SNAPSHOT and check.verdict is Verdict.OK
        else check
        for check in checks
    ]
