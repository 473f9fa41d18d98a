"""The page of `ReplaceFailedReplicas` in the Web UI, as Markdown; no I/O."""

from collections.abc import Sequence

from replace_etcd.models.failed_replicas import FailedReplica, in_words
from replace_etcd.temporal.answer_commands import ANSWERS, command, in_web_ui

MOST_ROWS = 60
"""The server refuses a page of more than 20,000 bytes."""
LONGEST_REASON = 120


def page(
    workflow_id: str, replicas: Sequence[FailedReplica], *, reason: str = "", choices: Sequence[str] = ()
) -> str:
    """Render the page: the question to the operator, then the replicas in the order in which they are replaced."""
    lines = [f"### Failed replicas: {in_words(replicas) or 'none'}", ""]
    if reason:
        lines += [reason, ""]
    for choice in choices:
        lines += [
            f"**{choice}**: {ANSWERS[choice].meaning}",
            "",
            "```",
            command(choice, workflow_id),
            "```",
            in_web_ui(ANSWERS[choice]),
            "",
        ]
    lines += ["| user cluster | replica | node | state | |", "|---|---|---|---|---|"]
    lines += [_row(each) for each in replicas[:MOST_ROWS]]
    if more := len(replicas) - MOST_ROWS:
        lines += ["", f"and {more} more; the query `replicas` lists all of them"] if more > 0 else []
    return "\n".join(lines)


def _row(one: FailedReplica) -> str:
    state = one.state.replace("_", " ")
    reason = one.reason[:LONGEST_REASON].replace("|", "/").replace("\n", " ")
    return f"| {one.user_cluster} | {one.replica} | {one.node} | {state} | {reason} |"
