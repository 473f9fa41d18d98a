"""Recovers real etcd in the lab, and keeps what the runs have stored.

    python -m tests.support.releases.keep_recoveries VERSION HISTORIES [SCENARIO ...]

That is the record and the marked objects in each phase, the names of the files on the volumes, the audit, and what its
commands print. The histories go into the folder HISTORIES.
"""

import asyncio
import json
import lzma
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from lab.kube_client import KubeClient
from lab.options import LabOptions
from replace_etcd.kubernetes.edits.halted_rollout import SUSPENDED
from replace_etcd.models.record import RECORD
from tests.support.audit.own_audit import AUDIT
from tests.support.faults.proxy import Rule, answers, on
from tests.support.gitops.argo_cd import running_argo_cd
from tests.support.gitops.team import Team
from tests.support.product import product_behind_proxy
from tests.support.recoveries.members_left import ask, leave
from tests.support.recoveries.recovery import approve, next_question, start_recovery
from tests.support.recoveries.repairs import Troubles
from tests.support.releases.keep_lab_runs import marked_objects
from tests.support.releases.keep_state import answers_of
from tests.support.releases.kept import STATE
from tests.support.releases.record_histories import record
from tests.support.remedies.diagnosing import ETCDCTL

NAME = "kube-etcd"
PODS = [f"{NAME}-{ordinal}" for ordinal in range(3)]
IMPATIENT_WORKER = """
from datetime import timedelta
import worker
(options,) = [kind.switch_data.step_options for kind in worker.STEPS if hasattr(kind, "switch_data")]
object.__setattr__(options, "schedule_to_close_timeout", timedelta(seconds=30))
worker.main()
"""
"""A switch that fails would be retried for ten minutes before the run holds."""


class Recoveries:
    """Runs recoveries in one lab, and collects what they store."""

    def __init__(self, product, histories):
        self.product, self._histories = product, histories
        self.moments, self.volumes, self.suspended, self.paused = {}, {}, None, None

    async def restore_and_undo(self):
        """A switch that stops after the first volume, its completion, and the undo."""
        product = self.product
        for pod in PODS[:2]:
            await product.lab.destroy(pod, "corrupt-wal")
        await product.worker.stop(grace=5.0)
        product.set_proxy_rules(Rule(on(path="recovery-[12]/exec.*exchanged"), answers(403), times=None))
        async with product.running("impatient", sys.executable, "-c", IMPATIENT_WORKER):
            run = await self._approved()
            assert (await next_question(product, run, "approval")).waiting_for == "resolve"
            await run.execute_update("resolve", {"choice": "abandon", "by": "bob"})
            await self._ends("left_incomplete", run, "half switched")
        product.set_proxy_rules()
        await product.replace_worker()

        await self._ends("recovered", await self._approved(), "restored")
        await self._ends("recovered", await self._approved(action="undo"), "undone")

    async def add_and_delete(self):
        """Two members have left and are added at the second attempt; then their old data is deleted."""
        await leave(self.product, PODS[0], PODS[2], PODS[1])
        run = await self._planned()
        await run.execute_update("decline", {"approver": "bob"})
        await self._ends("declined", run)
        await self._ends("recovered", await self._approved(), "added")
        await self._ends("recovered", await self._approved(action="delete_old_data"))

    async def free_space(self, **container):
        """Live data fills the database, so the repair also raises the quota."""
        troubles = Troubles(self.product)
        await troubles.lower_quota(**container)
        await troubles.fill("/registry/events/$i", 100_000)
        await self._ends("recovered", await self._approved())

    async def change_and_suspend(self):
        """A wrong option is rolled back. Then a probe that fails during an alarm is suspended for a higher quota."""
        await Troubles(self.product).roll_out_wrong_option()
        await self._ends("recovered", await self._approved())
        health = {"command": [*ETCDCTL, "endpoint", "health"]}
        await self.free_space(livenessProbe={"exec": health, "periodSeconds": 30, "failureThreshold": 20})

    async def pause_healers(self):
        """A repair holds until Argo CD and its parent Application are paused with the commands that the run prints."""
        product, troubles = self.product, Troubles(self.product)
        await troubles.lower_quota()
        await troubles.fill("/registry/events/$i", 100_000)
        async with running_argo_cd(product.lab.kubeconfig, product.directory) as argo:
            team = Team(product, argo)
            await argo.adopt(await product.stateful_set(), has_parent=True)
            run = await self._approved()
            await team.paste(await team.held(run, "syncs automatically"))
            self.paused = await argo.applications()
            await team.retry(run)
            await self._ends("recovered", run)

    async def _planned(self, **fields):
        run = await start_recovery(self.product, requested_by="ann", **fields)
        progress = await next_question(self.product, run)
        assert progress.waiting_for == "approval", progress.reason
        return run

    async def _approved(self, **fields):
        run = await self._planned(**fields)
        await approve(run, NAME)
        return run

    async def _ends(self, outcome, run, volumes=""):
        result = await self.product.result(run)
        assert result.outcome == outcome, result.reason
        await record(
            self.product.client, run.id, run.result_run_id, self._histories, f"lab_recovery_{outcome}"
        )
        if volumes:
            self.volumes[volumes] = sorted(await self.product.lab.files())

    async def follow_record(self, admin):
        """Note the record, and every object that has a label or annotation of the product, in each new state."""
        while True:
            async for _, config_map in admin.watch("configmaps"):
                if RECORD in config_map.get("data", {}):
                    stored = json.loads(config_map["data"][RECORD])
                    action = (
                        "addition" if stored["recovery"].get("addition") else stored["recovery"]["action"]
                    )
                    if repair := stored["recovery"].get("repair"):
                        action = "suspension" if repair["suspended"] else "repair"
                    name = " ".join(
                        filter(None, (action, stored["phase"].partition(" ")[0], stored["outcome"]))
                    )
                    if name not in self.moments:
                        self.moments[name] = {"objects": await marked_objects(admin)}
                    self.moments[name]["record"] = config_map["data"]

    async def follow_suspension(self, admin):
        """Note the StatefulSet while a field of its template is suspended. That state has no phase of its own."""
        while True:
            async for _, stateful_set in admin.watch("statefulsets"):
                if SUSPENDED in stateful_set["metadata"].get("annotations", {}):
                    self.suspended = stateful_set


SIMULATED = LabOptions(kubernetes="simulated")
WITH_ROLLOUTS = LabOptions(kubernetes="real", pod_management="Parallel")
SCENARIOS = {
    "restore": (Recoveries.restore_and_undo, SIMULATED),
    "addition": (Recoveries.add_and_delete, SIMULATED),
    "space": (Recoveries.free_space, WITH_ROLLOUTS),
    "suspension": (Recoveries.change_and_suspend, WITH_ROLLOUTS),
    "healers": (Recoveries.pause_healers, WITH_ROLLOUTS),
}


async def run_scenario(name, directory, histories):
    """Return the files to keep, by name."""
    scenario, options = SCENARIOS[name]
    settings = {
        "REPLACE_ETCD_JANITOR_INTERVAL_SECONDS": "0",
        "REPLACE_ETCD_SNAPSHOT_DIR": str(directory),
        AUDIT: f"sqlite:///{directory / 'audit.db'}",
    }
    async with (
        product_behind_proxy(directory, options, **settings) as product,
        KubeClient.from_kubeconfig(product.lab.kubeconfig) as admin,
    ):
        await ask(product, PODS[0], "kv/put", key="a2V5", value="")  # an empty cluster is never a source
        recoveries = Recoveries(product, histories)
        following = asyncio.gather(recoveries.follow_record(admin), recoveries.follow_suspension(admin))
        await scenario(recoveries)
        following.cancel()
        with suppress(asyncio.CancelledError):
            await following
        await product.worker.stop(grace=5.0)
        printed = await answers_of(product, ("audit list --plans", "audit show recover-etcd.user-cluster-1"))
    stored = {"moments": recoveries.moments, "volumes": recoveries.volumes, "answers": printed}
    if recoveries.suspended:
        stored["suspended"] = recoveries.suspended
    if recoveries.paused:
        stored["paused"] = recoveries.paused
    return {"stored.json": json.dumps(stored).encode(), "audit.db": (directory / "audit.db").read_bytes()}


async def main(version, histories, *names):
    for name in names or SCENARIOS:
        folder = STATE / version / "recoveries" / name
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory() as directory:
            files = await run_scenario(name, Path(directory), Path(histories))
        for file, content in files.items():
            (folder / f"{file}.xz").write_bytes(lzma.compress(content))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
