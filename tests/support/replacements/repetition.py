"""A worker for which the answer to every change is lost once, and which repeats every step."""

import re
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import timedelta

import temporalio.client
from temporalio import activity
from temporalio.contrib.pydantic import pydantic_data_converter
from temporalio.exceptions import ApplicationError
from temporalio.worker import ActivityInboundInterceptor, Interceptor

from replace_etcd.errors import ClusterError
from replace_etcd.temporal import service
from worker import working

CHANGES_DATA = ("mv ", 'rm -rf "$work')
CHANGES_MEMBERS = re.compile(r"member (add|remove|promote) \S+")
RETRY_DELAY = timedelta(milliseconds=100)
"""A step with a dozen changes would otherwise spend minutes in the back-off between its attempts."""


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
        if change := CHANGES_MEMBERS.search(" ".join(arguments[3])):
            return step, change[0]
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
                try:
                    result, info = await super().execute_activity(input), activity.info()
                except ClusterError as error:
                    if "is lost" not in str(error):
                        raise
                    raise ApplicationError(str(error), next_retry_delay=RETRY_DELAY) from None
                if (key := (info.workflow_run_id, info.activity_id)) not in repeated:
                    repeated.add(key)
                    raise ApplicationError("the result is lost", next_retry_delay=RETRY_DELAY)
                return result

        return Losing(next)


@asynccontextmanager
async def repeating_worker(product):
    """Run such a worker in this process; yield the changes whose answers were lost, each beginning with its step."""
    tools = await product.toolbox()
    cluster = LosingAnswers(tools.cluster)
    settings = tools.settings.model_copy(update={"snapshot_dir": product.directory})
    client = await temporalio.client.Client.connect(
        product.temporal.address, data_converter=pydantic_data_converter, interceptors=[RepeatingSteps()]
    )
    await service.register_search_attributes(client)
    async with working(client, replace(tools, cluster=cluster, settings=settings)):
        yield cluster.lost
