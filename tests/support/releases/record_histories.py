"""A plugin of pytest that writes the history of each workflow that ends in a test into a folder.

    python -m pytest -p tests.support.releases.record_histories --histories FOLDER tests/temporal/workflows

Each file is named after its test. The files are binary, since reading Temporal's JSON takes longer than a replay.
"""

import json
import os
import re
from pathlib import Path

from google.protobuf.timestamp_pb2 import Timestamp
from temporalio.api.filter.v1 import StartTimeFilter
from temporalio.api.history.v1 import History
from temporalio.api.workflowservice.v1 import ListClosedWorkflowExecutionsRequest
from temporalio.client import WorkflowHistory
from temporalio.worker import Worker

OF_THE_MACHINE = {"stackTrace", "identity", "workerVersion"}
MOST = 1000


async def record_closed(client, folder, name):
    """Write each history that has ended on this server and is not in the folder yet."""
    always = StartTimeFilter(earliest_time=Timestamp(), latest_time=Timestamp(seconds=2**32))
    request = ListClosedWorkflowExecutionsRequest(
        namespace=client.namespace, start_time_filter=always, maximum_page_size=MOST
    )
    for run in (await client.workflow_service.list_closed_workflow_executions(request)).executions:
        if not any(folder.glob(f"*.{run.execution.run_id}")):
            await record(client, run.execution.workflow_id, run.execution.run_id, folder, name)


async def record(client, workflow_id, run_id, folder, name):
    """Write one history, with its payloads as Temporal stores them."""
    fetched = await client.get_workflow_handle(workflow_id, run_id=run_id).fetch_history()
    events = WorkflowHistory.from_json(name, without_places(json.loads(fetched.to_json()))).events
    started = events[0].workflow_execution_started_event_attributes
    # A replay derives its first random seed from this id, and a run notices a reset by the change of that seed.
    started.original_execution_run_id = started.original_execution_run_id or run_id
    started.workflow_id = workflow_id
    folder.mkdir(parents=True, exist_ok=True)
    (folder / f"{name}.{run_id}").write_bytes(History(events=events).SerializeToString())


def without_places(node):
    """Stack traces and identities name the machine; a replay does not read them."""
    if isinstance(node, dict):
        return {key: without_places(value) for key, value in node.items() if key not in OF_THE_MACHINE}
    return [without_places(item) for item in node] if isinstance(node, list) else node


def _name_of_test():
    test = os.environ["PYTEST_CURRENT_TEST"].rpartition("::")[2].rpartition(" ")[0]
    return re.sub(r"[^a-z0-9]+", "_", test.removeprefix("test_").lower()).strip("_")[:90]


def pytest_addoption(parser):
    parser.addoption("--histories", type=Path, required=True, help="folder for the recorded histories")


def pytest_configure(config):
    """Read the histories before each worker ends, since its server ends right after it."""
    end_worker = Worker.__aexit__

    async def record_and_end(worker, *error):
        await record_closed(worker.client, config.option.histories, _name_of_test())
        await end_worker(worker, *error)

    Worker.__aexit__ = record_and_end
