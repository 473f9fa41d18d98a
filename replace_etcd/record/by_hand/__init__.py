"""Manual instructions to finish or roll back a replacement with kubectl, in case Temporal is unavailable. No I/O.

The record in the cluster holds the instructions for its current phase. They are a text that a person can follow and a
shell can run (`replace_etcd.record.by_hand.shell`). The text begins with the state of the replacement and with what
must not be done. The remaining steps follow, and each step can be repeated safely.
"""

from typing import Protocol

from replace_etcd.models import kinds
from replace_etcd.models.phase import Phase, further
from replace_etcd.models.record import BY_HAND, Record
from replace_etcd.models.request import Procedure
from replace_etcd.models.result import one_line
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.by_hand import in_place, runbook
from replace_etcd.record.by_hand.names import basics
from replace_etcd.record.by_hand.recovery import recovery_instructions
from replace_etcd.record.by_hand.shell import Step, numbered, quote, remark
from replace_etcd.record.by_hand.steps import take_over
from replace_etcd.settings import Settings


class _Script(Protocol):
    def state(self, record: Record, furthest: Phase, /) -> str: ...
    def steps(
        self, record: Record, target: ReplacementTarget, settings: Settings, furthest: Phase
    ) -> list[Step]: ...


_SCRIPTS: dict[Procedure, _Script] = {Procedure.RUNBOOK: runbook, Procedure.IN_PLACE: in_place}


def instructions(record: Record, settings: Settings) -> str:
    """Return the manual instructions for the record's phase, as a shell script with comments."""
    return _INSTRUCTIONS[record.kind](record, settings)


def _replacement_instructions(record: Record, settings: Settings) -> str:
    return "\n\n".join([_opening(record, settings), _state(record), numbered(_steps(record, settings))])


_INSTRUCTIONS = {kinds.REPLACEMENT: _replacement_instructions, kinds.RECOVERY: recovery_instructions}


def _opening(record: Record, settings: Settings) -> str:
    namespace = _namespace(record)
    template = f'{{{{index .data "{BY_HAND}"}}}}'
    read = f"kubectl -n {quote(namespace)} get configmap {quote(settings.record)} -o go-template={quote(template)}"
    local = f"{record.held_by} runs it in local mode: the same command continues it on that machine."
    return "\n".join(
        [
            remark(
                f"{record.replica} of {namespace}, on {record.node}, is being replaced; phase: {record.phase.value}."
            ),
            remark(
                "If replace-etcd cannot finish this run, you can continue with kubectl. Lines that begin with # are"
                " explanations, all others are commands. Paste one step at a time, and continue only when it has ended"
                " without STOP or an error. Or save this text to a file, and run sh -e FILE:"
            ),
            f"#   {read} > FILE",
            remark("Every step can be repeated safely. If replace-etcd still runs, let it continue instead."),
            *([remark(local)] if record.held_by else []),
        ]
    )


def _state(record: Record) -> str:
    why = f"Why it stopped: {one_line(record.reason)}" if record.reason else ""
    script = _SCRIPTS[record.target.procedure.name if record.target else Procedure.RUNBOOK]
    return remark(f"{script.state(record, _furthest(record))} {why}")


def _steps(record: Record, settings: Settings) -> list[Step]:
    target = record.target
    if target is None or not target.survivors:
        return _without_target(record, settings)
    return _SCRIPTS[target.procedure.name].steps(record, target, settings, _furthest(record))


def _without_target(record: Record, settings: Settings) -> list[Step]:
    """Return the steps for a record of an earlier release, which lacks the original state: take over and inspect."""
    namespace = _namespace(record)
    kubectl = f"kubectl -n {quote(namespace)}"
    title = "Define shell functions for the following steps. This changes nothing."
    names = Step(title, basics(record, namespace, settings))
    inspect = Step(
        "This record is of an earlier release, and lacks what the next steps need. Ask the vendor's support.",
        [f"{kubectl} get pdb,statefulset,pods -o wide", f"kubectl get node {quote(record.node)}"],
        explanation="After you have released the record, a new run of replace-etcd continues from the state that it"
        " finds.",
    )
    return [names, take_over(namespace, settings), inspect]


def _namespace(record: Record) -> str:
    """Return the user cluster. A record without a target has it only in the workflow ID, after the prefix."""
    return record.target.user_cluster if record.target else record.workflow_id.partition(".")[2]


def _furthest(record: Record) -> Phase:
    return Phase.REMOVING if _is_listed_again(record) else further(record.furthest, record.phase)


def _is_listed_again(record: Record) -> bool:
    """Whether the run has to remove a second member after an earlier removal, and has not added a new member since."""
    target = record.target
    if target is None or not target.follows_earlier_removal:
        return False
    earlier = (None, target.member_id, *(survivor.member_id for survivor in target.survivors))
    return record.furthest is Phase.REJOINING and record.new_member_id in earlier
