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
from temporalio.envconfig import ClientConfigProfile, ClientConnectConfig
from temporalio.runtime import Runtime
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.models.janitor import WORKFLOW_TYPE
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.remedy import Remedy
from replace_etcd.runtime.files import TooLarge, check_size
from replace_etcd.temporal import requirements
from replace_etcd.temporal.described_runs import TemporalRuns as TemporalRuns  # noqa: PLC0414 - for the worker
from replace_etcd.temporal.encryption import (
    LARGEST_OVERHEAD,
    SETTING,
    BadKeys,
    Encryption,
    KeyFile,
    data_converter,
)
from replace_etcd.temporal.sdk_errors import REFUSED, TRANSIENT_STATUSES, in_words
from replace_etcd.temporal.text_limits import TextLimits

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
        config = dict(config or _configured())
    except TooLarge as error:
        raise NotReady(
            f"Temporal's configuration cannot be read: {error.filename}: {error.strerror}"
        ) from error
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


def _configured() -> ClientConnectConfig:
    """Load the configuration after checking the size of its files, which the SDK would read without a limit."""
    if named := os.environ.get("TEMPORAL_CONFIG_FILE"):
        check_size(Path(named))
    profile = ClientConfigProfile.load()
    if tls := profile.tls:
        for source in (tls.server_root_ca_cert, tls.client_cert, tls.client_private_key):
            if isinstance(source, Path):
                check_size(source)
    return profile.to_client_connect_config()


def encryption_keys() -> KeyFile | None:
    """The keys for payloads; None if nothing is to be encrypted."""
    path = os.environ.get(SETTING)
    try:
        return KeyFile(Path(path)) if path else None
    except BadKeys as error:
        raise NotReady(str(error)) from None


async def cluster_id(client: Client) -> str:
    """The id of the Temporal cluster that a record belongs to, since two clusters can have the same workflow ids.

    A token that is limited to one namespace may not read the cluster's id. The namespace's id is used instead. Ids
    that differ prove nothing, since a namespace can fail over to another cluster. Only the run's own id then tells.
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
    return f"namespace {described.namespace_info.id}"


async def prepare_namespace(client: Client) -> list[Check]:
    """Register the search attributes, and return the checks of Temporal that do not pass.

    Raises `NotReady` only if no worker could advance a run. Otherwise the worker starts, because open runs need it.
    """
    namespace_checks = await requirements.check_namespace(client)
    for check in namespace_checks:
        if check.verdict is Verdict.REFUSE:
            raise NotReady(f"{check.evidence}; {check.remedy}")
    await register_search_attributes(client)
    feature_checks = await requirements.check_features(client)
    return [check for check in (*namespace_checks, *feature_checks) if check.verdict is not Verdict.OK]


async def register_search_attributes(client: Client) -> None:
    """Register the search attributes that are missing; without them, a workflow would never get past its first task."""
    operator, missing = client.operator_service, requirements.NAMES
    try:
        known = await operator.list_search_attributes(ListSearchAttributesRequest(namespace=client.namespace))
        missing = [name for name in missing if name not in known.custom_attributes]
        if missing:
            wanted = dict.fromkeys(missing, requirements.KEYWORD)
            await operator.add_search_attributes(
                AddSearchAttributesRequest(namespace=client.namespace, search_attributes=wanted)
            )
    except RPCError as error:
        if error.status is RPCStatusCode.ALREADY_EXISTS:
            return
        if error.status in REFUSED and await requirements.can_be_searched(client):
            return
        cause = in_words(error).rstrip(".")
        remedy = _remedy_for_registration(client, error, missing)
        raise NotReady(f"cannot register the search attributes: {cause}; {remedy}") from error


def _remedy_for_registration(client: Client, error: RPCError, missing: list[str]) -> Remedy:
    """An operator's command sends the same request, so that command helps only if the identity was refused."""
    if error.status in REFUSED:
        return requirements.remedy_to_register(client, missing)
    if error.status is RPCStatusCode.INVALID_ARGUMENT:  # the namespace has no room for further Keywords
        return requirements.remedy_to_move(client)
    return Remedy.of("start again").otherwise(
        "if the error persists, let an operator check Temporal's visibility store"
    )


def schedule_id(admin_cluster: str) -> str:
    """The id of the janitor's Schedule; each admin cluster has its own."""
    return f"{SCHEDULE}.{admin_cluster}" if admin_cluster else SCHEDULE


async def has_schedule(client: Client, admin_cluster: str) -> bool:
    """Whether the janitor's Schedule exists; raises `RPCError` if Temporal does not say."""
    try:
        await client.get_schedule_handle(schedule_id(admin_cluster)).describe(
            rpc_timeout=requirements.TIMEOUT
        )
    except RPCError as error:
        if error.status is not RPCStatusCode.NOT_FOUND:
            raise
        return False
    return True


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
        remedy = requirements.remedy_to_enable(error) or "grant this identity the right to write it"
        return f"cannot write the Schedule {name}: {error.message.rstrip('.')}; {remedy}"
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
