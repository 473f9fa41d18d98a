"""Callers that send a worker the same query at the same time share one run."""

from typing import Any

from temporalio.common import WorkflowIDConflictPolicy

from replace_etcd.models.survey import Survey, SurveyRequest
from replace_etcd.temporal.worker_queries import ask_worker


async def test_same_query_uses_the_same_run() -> None:
    started: list[str] = []

    class Recorder:
        async def execute_workflow(self, *_: Any, id: str, id_conflict_policy: Any, **__: Any) -> None:
            assert id_conflict_policy is WorkflowIDConflictPolicy.USE_EXISTING
            started.append(id)

    async def ask(*, shared: bool, **filters: Any) -> None:
        client: Any = Recorder()
        request = SurveyRequest(**filters)
        await ask_worker(client, "queue", request, Survey, "", shared_prefix="s." if shared else "")

    for shared in (True, True, False, False):
        await ask(shared=shared, failed=True)
    await ask(shared=True)
    first, again, own, another, other_filter = started
    assert first == again
    assert len({first, own, another, other_filter}) == 4
