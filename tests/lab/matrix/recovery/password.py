"""The paths on which a recovery sets root's password. They have a lab of their own, with authentication."""

from contextlib import asynccontextmanager

from lab.options import LabOptions
from replace_etcd.models.recovery import RecoveryApproval
from replace_etcd.models.result import Outcome
from tests.lab.matrix.cells import Scenario
from tests.lab.matrix.matrix import STEADY
from tests.lab.matrix.recovery.cells import FORBIDDEN, Path
from tests.lab.matrix.recovery.cluster import LabCluster
from tests.lab.matrix.recovery.director import SPEAKER, RecoveryRun
from tests.support.backends.lab import proxied_lab_backend
from tests.support.faults.killer import Mortal
from tests.support.faults.workers import matrix_worker
from tests.support.product import running_product
from tests.support.recoveries.root_password import NAME, WITH_HOOK, ChartWithPassword


class PasswordRun(RecoveryRun):
    """Whatever the outcome, every member serves what it has served, and no pod loses a login that it had."""

    def __init__(self, product, chart, scenario, mortal):
        super().__init__(product, LabCluster(product), scenario, mortal)
        self._chart = chart

    async def run(self):
        chart = self._chart
        self._before = await chart.content(), await chart.objects(), await chart.own_logins()
        if outcome := await self._run_to_its_end(self._steering(), self._answer()):
            self.verdict.wrong += await self._judged(outcome)
        return self.verdict

    def _answer_to(self, question):
        update, answer = super()._answer_to(question)
        return update, RecoveryApproval(approver=SPEAKER, confirm=NAME) if update == "approve" else answer

    async def _problems(self, outcome):
        chart, (content, objects, logins_before) = self._chart, self._before
        is_set = await chart.accepts(chart.password)
        logins = await chart.own_logins()
        others = [pod for pod in chart.pods if await chart.content(pod) != content]
        may_end = self._path in FORBIDDEN or any(cell.may_end for cell in self._scenario.cells)
        must_be_set = outcome is Outcome.RECOVERED or not (may_end or outcome is Outcome.INTERRUPTED)
        broken = {
            f"{others} do not serve the same content": others,
            "objects are not as before": await chart.objects() != objects,
            f"it ended as {outcome.value}, but the password is not set": must_be_set and not is_set,
            f"the logins of the pods are {logins}": logins
            != (dict.fromkeys(chart.pods, "accepted") if is_set else logins_before),
        }
        return [promise for promise, is_broken in broken.items() if is_broken]


class PasswordRecoveries:
    """Runs scenarios, each with another password in the Secret."""

    def __init__(self, product, worker):
        self._product, self._mortal = product, Mortal(worker)
        self.chart = ChartWithPassword(product)
        self.cluster = LabCluster(product)

    async def needed_before(self, _path):
        """Each path can begin after any other."""

    async def run(self, scenario):
        """Run a scenario, and return its verdict."""
        chart = self.chart
        has_login = set((await chart.own_logins()).values()) == {"accepted"}
        if scenario.way is Path.CHANGED_SECRET and not has_login:
            await PasswordRun(self._product, chart, Scenario(Path.PASSWORD, ()), self._mortal).run()
        await (chart.change_secret() if scenario.way is Path.CHANGED_SECRET else chart.lose_password())
        return await PasswordRun(self._product, chart, scenario, self._mortal).run()


@asynccontextmanager
async def password_recoveries_in_lab(directory, kubernetes):
    """Start a lab with bitnami's chart, and a worker behind the proxy."""
    backend = proxied_lab_backend(LabOptions(kubernetes=kubernetes, shape="bitnami"), directory)
    async with running_product(backend, directory) as product:
        worker = matrix_worker(directory, STEADY, product.proxy, product.temporal, hurry=True)
        await worker.start()
        try:
            recoveries = PasswordRecoveries(product, worker)
            await recoveries.chart.fill()
            await recoveries.chart.edit(WITH_HOOK)
            yield recoveries
        finally:
            await worker.kill()
