"""The text in the record of a replacement: its state, what kubectl can restore, and the commands that finish it."""

from replace_etcd.kubernetes.edits.stopped_pod import FINALIZER
from replace_etcd.models.commands import Spelling, ours
from replace_etcd.models.phase import PAST_THE_REMOVAL, REJOINED, Phase, further
from replace_etcd.models.record import Record
from replace_etcd.models.result import one_line
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.by_hand.restoration import Restoration
from replace_etcd.record.by_hand.shell import remark
from replace_etcd.settings import Settings

LOCAL_MODE = Spelling(selectors={"--local": ["--local"]})
BEFORE = "The run has not removed member {id}, but a preStop hook may have done so when its pod stopped."
STATES = {
    Phase.REMOVING: "Member {id} may or may not be removed.",
    Phase.CLEANING: "Member {id} is removed. Its data may still be on its volume.",
    Phase.ADDING: "Member {id} is removed. A new member may have been added.",
    Phase.REJOINING: "A member was removed, and its successor may not be a voter yet.",
    Phase.RESTORING: "The new member is a voter. The run's temporary changes have to be undone.",
    Phase.VERIFYING: "The new member is a voter, but etcd is not verified yet.",
}
SURVIVORS = "Do not restart or drain another member, and do not delete this record."
FINISH = (
    "If the run is gone for good, these two commands finish the replacement. They need a kubeconfig, and no Temporal."
    " The first command rolls back if no member is removed. The second shows its plan, and asks."
)


def replacement_instructions(record: Record, settings: Settings) -> str:
    """Return the instructions for the record's phase, as a shell script with comments."""
    target = record.target
    if target is None:  # no run can continue such a record, so its text stays
        return record.by_hand
    furthest = further(record.furthest, record.phase)
    if target.is_removed or target.follows_earlier_removal:  # by an earlier run, or by a person
        furthest = further(furthest, Phase.REMOVING)
    parts = [
        _state(record, target, furthest),
        _restoration(Restoration(record, target, settings), furthest),
        _finish(target),
    ]
    return "\n\n".join(filter(None, parts)) + "\n"


def _state(record: Record, target: ReplacementTarget, furthest: Phase) -> str:
    sentences = [
        f"{record.replica} of {target.user_cluster}, on {record.node}, is being replaced; phase: {record.phase.value}.",
        STATES.get(furthest, BEFORE).format(id=record.member_id),
    ]
    if record.reason:
        sentences.append(f"Why it stopped: {one_line(record.reason)}")
    if target.procedure.keeps_pod_stopped:
        sentences.append(
            f"The finalizer {FINALIZER} may keep {', '.join(target.replicas)} stopped, and the new member may run in"
            " a Pod of ours. Do not remove the finalizer or that Pod."
        )
    sentences += [SURVIVORS, "If replace-etcd still runs, let it continue."]
    if record.held_by:
        sentences.append(
            f"{record.held_by} runs it in local mode: the same command continues it on that machine."
        )
    return "\n".join(map(remark, sentences))


def _restoration(restoration: Restoration, furthest: Phase) -> str:
    """Return the commands of kubectl. While a voter is missing, the run's changes protect etcd, and so they stay."""
    if furthest in REJOINED:
        return restoration.script(frees_node=False)
    return "" if furthest in PAST_THE_REMOVAL else restoration.script(frees_node=True)


def _finish(target: ReplacementTarget) -> str:
    take_over = ours("take-over", target.user_cluster, reason="the run is gone")
    start = ours(
        "start",
        target.user_cluster,
        stateful_set=target.stateful_set,
        replica=target.moves_on_request and target.replica,
        new_volume=bool(target.volume_to_leave),
        source=target.source,
        client_secret=target.client_secret,
    )
    return "\n".join([remark(FINISH), take_over.line(LOCAL_MODE), start.line(LOCAL_MODE)])
