"""Completes the file in which a start script keeps its member's ID.

Older scripts look the ID up before a joining member has published its client URLs, and leave the file empty. Every
later start of that container then fails with `bad member ID arg`.
"""

from replace_etcd.etcd.client import output_of
from replace_etcd.kubernetes.edits.patches import ChangePermit
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.steps.toolbox import Toolbox

WRITE_SECONDS = 10.0


def fill_command(target: ReplacementTarget) -> list[str]:
    """Return the command that writes its next argument to the file, only if the file exists and is empty."""
    return ["sh", "-c", '[ ! -f "$1" ] || [ -s "$1" ] || echo "$2" >"$1"', "sh", target.member_id_file]


async def fill_member_id_file(
    tools: Toolbox, permit: ChangePermit, target: ReplacementTarget, member_id: str
) -> None:
    """Write the new member's ID in its pod, if the target has such a file. Idempotent: only an empty file changes."""
    if not target.member_id_file:
        return
    await permit.check_before_change()
    command = [*fill_command(target), member_id]
    answer = await tools.cluster.execute(
        target.user_cluster, target.replica, target.container, command, seconds=WRITE_SECONDS
    )
    output_of(f"writing {target.member_id_file} in {target.replica}", answer)
