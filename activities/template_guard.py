"""The steps of a replacement that is on hold: record the reason, and guard the edit of the StatefulSet.

`replace_etcd.record.template_guard` explains why the edit must not be reverted while a member is missing.
"""

from replace_etcd.kubernetes.edits.stateful_set import read_stateful_set
from replace_etcd.models.phase import PAST_THE_REMOVAL, REJOINED
from replace_etcd.models.steps import HoldInput, StepInput, StepResult
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.record.fence import fenced
from replace_etcd.record.template_guard import guarded_edit
from replace_etcd.step import FIRST, report_progress, step
from replace_etcd.toolbox import Toolbox


class GuardActivities:
    """Steps of a replacement that is on hold."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step("record the reason for the hold", attempt=90, total=400, priority=FIRST)
    async def note_hold(self, input: HoldInput) -> StepResult:
        """Write the reason for the hold into the record. Idempotent: a retry writes the same text."""
        async with fenced(self._tools, input) as attempt:
            await attempt.write_down(reason=input.reason)
        return StepResult()

    @step("guard the survivors against a restart", attempt=600, limit="hold", waits=True)
    async def stand_guard(self, input: StepInput) -> StepResult:
        """Apply the edit of the StatefulSet again whenever somebody reverts it, until the step is cancelled.

        Idempotent: the StatefulSet is patched only while it differs from the edit.

        There is nothing to guard before the member is removed. Once the new member is a voter, the replacement restores
        the flag and then the update strategy, and the guard does not undo either.
        """
        async with fenced(self._tools, input) as attempt:
            if attempt.namespace_is_gone:
                return StepResult(note="nothing to guard: the namespace was deleted")
            record = attempt.record
            if record.furthest not in PAST_THE_REMOVAL:
                return StepResult(note="nothing to guard: no member is removed")
            rejoined = record.furthest in REJOINED
            if (
                rejoined
                and (await read_stateful_set(self._tools, input.target))["spec"]["updateStrategy"]
                != ON_DELETE
            ):
                return StepResult(
                    note="nothing to guard: the new member is a voter, and the strategy is restored"
                )
            async with guarded_edit(self._tools, attempt, input.target, flag=not rejoined) as guard:
                guarded = "updateStrategy OnDelete" + ("" if rejoined else " and the flag existing")
                report_progress(f"guarding {guarded}; waiting for `resolve`")
                await guard
        return StepResult()
