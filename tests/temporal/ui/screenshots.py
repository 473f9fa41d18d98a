"""Takes the screenshots of the Web UI in docs/images/ from a replacement in a lab; run by `make screenshots`."""

import asyncio
import json

from rich.console import Console

from lab.demo.system import running_system
from lab.options import LabOptions
from replace_etcd.cli.render.progress import Narrator
from replace_etcd.temporal import replacements
from tests.support.clients.web_ui import web_ui
from tests.support.repository.pictures import save

USER_CLUSTER = "user-cluster-1"
ID = f"replace-etcd.{USER_CLUSTER}"
ASKED = {
    "user_cluster": USER_CLUSTER,
    "failed_replica": "kube-etcd-1",
    "incident": "INC-77",
    "requested_by": "ann",
    "reason": "kube-etcd-1 crashes after a power cut",
    "procedure": "in-place",
    "require_approval": True,
}
# The window is tall enough for the request, the plan and, below them, the means to approve.
TALL = 1650


async def take() -> None:
    """Destroy a member, start its replacement from the form, approve it, and take a screenshot at each stage."""
    narrator = Narrator(Console(highlight=False))
    async with (
        running_system(LabOptions(), "replace-etcd", narrator) as system,
        web_ui(system.temporal.ui, height=TALL) as ui,
    ):
        await system.until_worker_polls()
        await system.lab.destroy("kube-etcd-1", "corrupt-wal")
        await ui.fill_in_the_start_form(ID, json.dumps(ASKED))
        await ui.start()
        await ui.timeline(ID, "waits for: approve or decline")
        await ui.details(ID, "replace-etcd approve user-cluster-1", "Plan for kube-etcd-1")
        save("waiting-for-approval.png", await ui.picture())
        run = replacements.handle(system.client, ID, None)
        await run.execute_update("approve", {"approver": "alice"})
        narrator.say((await asyncio.wait_for(run.result(), 120)).outcome.value)
        await ui.timeline(ID, "verify: 3 voters")
        save("timeline.png", await ui.picture())


if __name__ == "__main__":
    asyncio.run(take())
