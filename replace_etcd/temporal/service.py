"""Connects to Temporal, and prepares its namespace for the worker."""

import os
from datetime import timedelta
from pathlib import Path
from typing import Any

from temporalio.api.operatorservice.v1 import AddSearchAttributesRequest, ListSearchAttributesRequest
from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest, GetClusterInfoRequest
from temporalio.client import (
    Client,
    Schedule,
    ScheduleActionStartWorkflow,
    ScheduleAlreadyRunningError,
    ScheduleHandle,
    ScheduleIntervalSpec,
    ScheduleOverlapPolicy,
    SchedulePolicy,
    ScheduleSpec,
    ScheduleUpdate,
    ScheduleUpdateInput,
)
from temporalio.common import SearchAttributeIndexedValueType
from temporalio.envconfig import ClientConfig
from temporalio.runtime import Runtime
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.models.commands import OtherProgram
from replace_etcd.models.janitor import WORKFLOW_TYPE
from replace_etcd.models.record import NAMESPACE_ID
from replace_etcd.temporal import search_attributes
from replace_etcd.temporal.described_runs import TemporalRuns as TemporalRuns  # noqa: PLC0414 - for the worker
from replace_etcd.temporal.encryption import LARGEST_OVERHEAD, Encryption, data_converter
from replace_etcd.temporal.encryption_keys import SETTING, BadKeys, KeyFile
from replace_etcd.temporal.sdk_errors import TRANSIENT_STATUSES, in_words
from replace_etcd.temporal.text_limits import TextLimits

REFUSED = (RPCStatusCode.PERMISSION_DENIED, RPCStatusCode.UNAUTHENTICATED, RPCStatusCode.UNIMPLEMENTED)
IN_CLOUD = "in Temporal Cloud, add them as Keyword with tcld instead"
SCHEDULE = "restore-interrupted-replacements"
# The SDK reports these statuses only in the text of its error.
REFUSED_IDENTITY = ("code: Unauthenticated", "code: PermissionDenied")
SHORTEST_CATCH_UP = timedelta(seconds=10)  # the least that the server accepts


class NotReady(Exception):
    """Temporal cannot be used; the message says why and what to do."""


async def connect(
    runtime: Runtime | None = None, *, compresses: bool = False, config: dict[str, Any] | None = None
) -> Client:
    """Connect to Temporal as the `temporal` CLI does, using the `TEMPORAL_*` variables and its config file.

    With `config`, these arguments of `Client.connect` are used instead.
    If `REPLACE_ETCD_ENCRYPTION_KEYS_FILE` is set, the client and its workers encrypt the payloads that they send.
    """
    try:
        config = dict(config or ClientConfig.load_client_connect_config())
    except (OSError, RuntimeError, ValueError) as error:
        raise NotReady(f"Temporal's configuration cannot be read: {str(error).strip()}") from error
    address = config.setdefault("target_host", "localhost:7233")
    keys = encryption_keys()
    try:
        return await Client.connect(
            **config,
            data_converter=data_converter(Encryption(keys), encrypts=keys is not None, compresses=compresses),
            interceptors=[TextLimits(LARGEST_OVERHEAD if keys else 0)],
            runtime=runtime,
        )
    except ValueError as error:
        raise NotReady(f"the configuration for Temporal at {address} is not valid: {error}") from error
    except RuntimeError as error:
        if any(status in str(error) for status in REFUSED_IDENTITY):
            raise NotReady(
                f"Temporal at {address} does not accept this identity: {in_words(error)}; set TEMPORAL_API_KEY, or"
                " TEMPORAL_TLS_CLIENT_CERT_PATH and TEMPORAL_TLS_CLIENT_KEY_PATH"
            ) from error
        raise NotReady(
            f"Temporal does not answer at {address}: {in_words(error)}; set TEMPORAL_ADDRESS, and"
            " TEMPORAL_TLS_... if it asks for TLS or a certificate"
        ) from error


def encryption_keys() -> KeyFile | None:
    """The keys for payloads; None if nothing is to be encrypted."""
    path = os.environ.get(SETTING)
    try:
        return KeyFile(Path(path)) if path else None
    except BadKeys as error:
        raise NotReady(str(error)) from None


async def cluster_id(client: Client) -> str:
    """The id of the Temporal cluster that a record belongs to, since two clusters can have the same workflow ids.

    A token that is limited to one namespace may not read the cluster's id. The namespace's id is used instead, since
    each cluster gives its namespaces their own ids. Workers with either kind of token may read each other's records.
    """
    service = client.workflow_service
    try:
        try:
            return (await service.get_cluster_info(GetClusterInfoRequest())).cluster_id
        except RPCError as error:
            if error.status not in REFUSED:
                raise
        described = await service.describe_namespace(DescribeNamespaceRequest(namespace=client.namespace))
    except RPCError as error:
        raise NotReady(
            f"cannot read the id of the Temporal cluster: {error.message}; start again when it answers"
        ) from error
    return f"{NAMESPACE_ID}{described.namespace_info.id}"


async def register_search_attributes(client: Client) -> None:
    """Register the search attributes that are missing; without them, a workflow would never get past its first task."""
    operator = client.operator_service
    try:
        known = await operator.list_search_attributes(ListSearchAttributesRequest(namespace=client.namespace))
        missing = [key.name for key in search_attributes.ALL if key.name not in known.custom_attributes]
        if missing:
            keyword = SearchAttributeIndexedValueType.KEYWORD.value
            wanted = dict.fromkeys(missing, keyword)
            await operator.add_search_attributes(
                AddSearchAttributesRequest(namespace=client.namespace, search_attributes=wanted)  # type: ignore[arg-type]
            )
    except RPCError as error:
        if error.status is RPCStatusCode.ALREADY_EXISTS:
            return
        if error.status in REFUSED and await _can_be_searched(client):
            return
        register = command_to_register(client.namespace, [key.name for key in search_attributes.ALL])
        raise NotReady(
            f"cannot register the search attributes: {error.message}; let an operator run: {register}"
            f" ({IN_CLOUD})"
        ) from error


def command_to_register(namespace: str, names: list[str]) -> OtherProgram:
    """The command of Temporal's CLI that registers these search attributes."""
    words = ["temporal", "operator", "search-attribute", "create", "--namespace", namespace]
    return OtherProgram(
        words=words + [word for name in names for word in ("--name", name, "--type", "Keyword")]
    )


async def _can_be_searched(client: Client) -> bool:
    """Whether all search attributes are registered, for a token that may not list them.

    The server rejects a query that uses an unregistered search attribute.
    """
    query = " AND ".join(f"{key.name} = 'x'" for key in search_attributes.ALL)
    try:
        await client.count_workflows(query)
    except RPCError:
        return False
    return True


def schedule_id(admin_cluster: str) -> str:
    """The id of the janitor's Schedule; each admin cluster has its own."""
    return f"{SCHEDULE}.{admin_cluster}" if admin_cluster else SCHEDULE


async def ensure_schedule(
    client: Client, task_queue: str, every: float, admin_cluster: str = ""
) -> str | None:
    """Create or update the Schedule that starts the janitor; return a message if that fails, otherwise None.

    Raises RPCError for a transient error. Several workers may call this at the same time, because they all write the
    same Schedule. A paused Schedule stays paused. If `every` is 0, the Schedule is deleted.
    """
    name = schedule_id(admin_cluster)
    handle = client.get_schedule_handle(name)
    try:
        if every:
            try:
                await client.create_schedule(name, _schedule(name, task_queue, every))
            except ScheduleAlreadyRunningError:
                return await _update(handle, task_queue, every)
        elif await _queue_of(handle) == task_queue:
            await handle.delete()
    except RPCError as error:
        if not every and error.status is RPCStatusCode.NOT_FOUND:
            return None
        if error.status in TRANSIENT_STATUSES:
            raise
        return f"cannot write the Schedule {name}: {error.message}; grant this identity the right to write it"
    return None


async def _update(handle: ScheduleHandle, task_queue: str, every: float) -> str | None:
    """Update the Schedule, unless it belongs to another admin cluster, which needs it for its own records."""
    other = await _queue_of(handle)
    if other != task_queue:
        return (
            f"the Schedule {handle.id} belongs to the task queue {other}: name each cluster in"
            " REPLACE_ETCD_ADMIN_CLUSTER, or delete the Schedule if no worker polls that queue any more"
        )

    def changed(found: ScheduleUpdateInput) -> ScheduleUpdate:
        schedule = _schedule(handle.id, task_queue, every)
        schedule.state = found.description.schedule.state
        return ScheduleUpdate(schedule)

    await handle.update(changed)
    return None


async def _queue_of(handle: ScheduleHandle) -> str | None:
    action = (await handle.describe()).schedule.action
    return action.task_queue if isinstance(action, ScheduleActionStartWorkflow) else None


def _schedule(name: str, task_queue: str, every: float) -> Schedule:
    """The janitor's Schedule. Missed runs are not caught up, because each run checks every record."""
    return Schedule(
        action=ScheduleActionStartWorkflow(
            WORKFLOW_TYPE, id=name, task_queue=task_queue, static_summary="check every replacement record"
        ),
        spec=ScheduleSpec(intervals=[ScheduleIntervalSpec(every=timedelta(seconds=every))]),
        policy=SchedulePolicy(overlap=ScheduleOverlapPolicy.SKIP, catchup_window=SHORTEST_CATCH_UP),
    )
