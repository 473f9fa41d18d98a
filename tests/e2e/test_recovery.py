"""A recovery on real etcd, in which the answer to every change is lost once, and every step is repeated."""

from dataclasses import replace

import pytest
import temporalio.client
from temporalio import activity
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.worker import ActivityInboundInterceptor, Interceptor

from lab.options import LabOptions
from replace_etcd.errors import ClusterError
from replace_etcd.temporal import service
from tests.support.backends.lab import as_asked, lab_backend
from tests.support.product import NAMESPACE, running_product
from tests.support.recovery import recover, workloads
from worker import working

pytestmark = pytest.mark.needs("namespaces", "time")
CHANGES_DATA = ("mv ", 'rm -rf "$work')


class LosingAnswers:
    """A cluster that carries out each change, and answers its first occurrence in a step with an error."""

    def __init__(self, cluster):
        self._cluster, self.lost = cluster, set()

    def __getattr__(self, name):
        call = getattr(self._cluster, name)
        if name not in ("create", "patch", "delete", "execute"):
            return call

        async def losing(*arguments, **options):
            answer = await call(*arguments, **options)
            if (key := _key_of(name, arguments, options)) and key not in self.lost:
                self.lost.add(key)
                raise ClusterError(500, "InternalError", f"the answer to {key} is lost")
            return answer

        return losing


def _key_of(name, arguments, options):
    step, (first, second, *_) = activity.info().activity_type, arguments
    if name == "execute":
        script = " ".join(arguments[3][:3])
        return any(words in script for words in CHANGES_DATA) and (step, second, script)
    is_change = not options.get("dry_run") and first.kind != "Event"
    return is_change and (step, name, second["metadata"]["name"] if name == "create" else second)


class RepeatingSteps(temporalio.client.Interceptor, Interceptor):
    """Loses the first result of each step, so that Temporal repeats a step that has done all its work."""

    def __init__(self):
        self.repeated = set()

    def intercept_activity(self, next):
        repeated = self.repeated

        class Losing(ActivityInboundInterceptor):
            async def execute_activity(self, input):
                result, info = await super().execute_activity(input), activity.info()
                if info.activity_id not in repeated:
                    repeated.add(info.activity_id)
                    raise ClusterError(500, "InternalError", "the result is lost")
                return result

        return Losing(next)


async def test_every_change_and_every_step_can_be_repeated(tmp_path):
    async with running_product(lab_backend(as_asked(LabOptions())), tmp_path) as product:
        tools = await product.toolbox()
        cluster, settings = (
            LosingAnswers(tools.cluster),
            tools.settings.model_copy(update={"snapshot_dir": tmp_path}),
        )
        client = await temporalio.client.Client.connect(
            product.temporal.address, data_converter=pydantic_data_converter, interceptors=[RepeatingSteps()]
        )
        await service.register_search_attributes(client)
        before = await workloads(product)
        await product.lab.start_traffic()
        assert (await product.etcdctl("kube-etcd-2", "put", "before", "yes")).exit_code == 0
        await product.lab.destroy("kube-etcd-0", "corrupt-db")
        await product.lab.destroy("kube-etcd-1", "corrupt-wal")
        async with working(client, replace(tools, cluster=cluster, settings=settings)):
            result = await recover(product, "kube-etcd")
        assert result.outcome == "recovered", result.reason
        report = await product.judgement()
        assert [member.healthy for member in report.members] == [True] * 3
        assert (report.judgement.lost_writes <= 1, report.judgement.unread_members) == (True, [])
        assert await workloads(product, NAMESPACE) == before
    assert min(step.attempts for step in result.steps) > 1
    assert {"stop_clients", "stop_members", "switch_data", "start_members"} <= {
        key[0] for key in cluster.lost
    }
