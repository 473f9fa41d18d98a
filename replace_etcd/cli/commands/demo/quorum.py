"""The demo of a lost quorum: destroy two members, recover the cluster, and count the writes that are missing."""

from __future__ import annotations

from pathlib import Path

from lab.fixture.names import USER_CLUSTER
from lab.models import LabReport
from replace_etcd.cli.commands.demo import report
from replace_etcd.cli.commands.demo.system import DemoSystem
from replace_etcd.cli.exits import Exit, exit_code
from replace_etcd.cli.follow import follow
from replace_etcd.cli.render.progress import Narrator, ProgressView
from replace_etcd.cli.render.text import print_line
from replace_etcd.models.recovery import ID_PREFIX, WORKFLOW_TYPE, RecoveryApproval, RecoveryRequest
from replace_etcd.models.result import Outcome, Progress
from replace_etcd.temporal import replacements

IN_FLIGHT = 1
"""The lab has one writer, and a follower learns of a commit only with the leader's next message."""
NAME = "replace-etcd demo"


async def recover(stateful_set: str, system: DemoSystem, narrator: Narrator, json_file: Path | None) -> int:
    """Run and approve the recovery, print the report, and return the exit code."""
    request = RecoveryRequest(user_cluster=USER_CLUSTER, requested_by=NAME, reason="demo: quorum")
    started = await system.client.start_workflow(
        WORKFLOW_TYPE, request, id=ID_PREFIX + USER_CLUSTER, task_queue=system.task_queue
    )
    run, approval = (
        replacements.handle(system.client, started.id, None),
        RecoveryApproval(approver=NAME, confirm=stateful_set),
    )

    async def approve(progress: Progress, view: ProgressView) -> None:
        if progress.waiting_for == "approval":
            view.say(f"approving; a person would type {stateful_set}")
            await run.execute_update("approve", approval)

    with ProgressView(narrator, workflow_id=run.id) as view:
        ending = await system.while_worker_lives(follow(run, view, approve))
    await system.lab.stop_traffic()
    described, lab = await run.describe(), await system.lab.report()
    written = report.build(
        outcome=ending.outcome,
        workflow_id=run.id,
        run_id=described.run_id,
        seconds=((described.close_time or described.start_time) - described.start_time).total_seconds(),
        steps=ending.result.steps if ending.result else [],
        lab=lab,
    )
    if json_file is not None:
        json_file.write_text(written.model_dump_json(indent=2) + "\n")  # noqa: ASYNC240 - the demo's last act
    console, failed = narrator.console, failures(ending.outcome, lab)
    console.print()
    for name, value in report.lines(written, lab):
        if name in ("outcome", "writes", "members"):
            print_line(console, f"  {name:<20} {value}")
    console.print()
    for sentence in filter(None, [ending.reason, *failed]):
        print_line(console, f"failed: {sentence}", "red")
    if failed:
        return exit_code(ending) or Exit.FAILED
    print_line(
        console, "Recovered; three voters have the survivor's data, and the old data is kept.", "green"
    )
    return Exit.OK


def failures(outcome: Outcome | None, lab: LabReport) -> list[str]:
    """A message for each failed check of a recovery."""
    lost, unread = lab.judgement.lost_writes, lab.judgement.unread_members
    checks = (
        (
            outcome is Outcome.RECOVERED,
            f"the outcome is {outcome.value if outcome else 'unknown'}, not recovered",
        ),
        (lost <= IN_FLIGHT, f"{lost} acknowledged writes are lost"),
        (not unread, f"the writes could not be read back from {', '.join(unread)}"),
        (report.has_all_voters(lab), f"there are not {report.VOTERS} started, healthy voters"),
    )
    return [sentence for passed, sentence in checks if not passed]
