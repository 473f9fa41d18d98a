"""Checks what the product needs of a Temporal that others operate, for the worker and for `doctor`.

Every request here only reads. A check that cannot get its answer warns, and never refuses.
"""

import asyncio
import re
from collections.abc import Sequence
from datetime import timedelta

from temporalio.api.common.v1 import WorkflowExecution
from temporalio.api.enums.v1 import IndexedValueType, NamespaceState
from temporalio.api.errordetails.v1 import NamespaceNotFoundFailure
from temporalio.api.operatorservice.v1 import ListSearchAttributesRequest
from temporalio.api.update.v1 import UpdateRef
from temporalio.api.workflowservice.v1 import (
    DescribeNamespaceRequest,
    GetClusterInfoRequest,
    GetSystemInfoRequest,
    PollWorkflowExecutionUpdateRequest,
)
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.models.commands import OtherProgram
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.temporal import search_attributes
from replace_etcd.temporal.sdk_errors import REFUSED, in_words

OLDEST_SERVER = "1.25"
"""Temporal's first version in which updates, by which every answer is sent, are on by default."""
KEYWORDS_IN_SQL = 10
"""How many Keyword attributes a namespace can have by default, if the visibility store is a SQL database."""
SQL_STORES = ("mysql", "postgres", "sqlite")
KEYWORD = IndexedValueType.INDEXED_VALUE_TYPE_KEYWORD
TEXT = IndexedValueType.INDEXED_VALUE_TYPE_TEXT
NAMES = [key.name for key in search_attributes.ALL]
NAMESPACE, ATTRIBUTES = "Temporal namespace", "search attributes"
FEATURE_FLAGS = {
    "UpdateWorkflowExecution operation is disabled": "frontend.enableUpdateWorkflowExecution",
    "Schedules are disabled": "frontend.enableSchedules",
}
"""Maps the beginning of a server's error to the key of the dynamic configuration that turns the feature on."""
UNUSED_ID = "replace-etcd-requirements"
RETENTION = "30d"
TIMEOUT = timedelta(seconds=10)


async def check_namespace(client: Client) -> list[Check]:
    """Refuse a namespace in which no worker can poll, or warn of a namespace that accepts no new run."""
    name = client.namespace
    try:
        request = DescribeNamespaceRequest(namespace=name)
        described = await client.workflow_service.describe_namespace(request, timeout=TIMEOUT)
    except RPCError as error:
        if error.status is RPCStatusCode.NOT_FOUND:
            return [Check.refuse(NAMESPACE, f"Temporal has no namespace {name}", remedy_to_create(client))]
        if error.status is RPCStatusCode.PERMISSION_DENIED:
            remedy = "set TEMPORAL_NAMESPACE to a namespace in which this identity may write"
            evidence = f"cannot use the namespace {name}: {error.message.rstrip('.')}"
            return [Check.refuse(NAMESPACE, evidence, remedy)]
        return [_unchecked(NAMESPACE, error)]
    if described.namespace_info.state == NamespaceState.NAMESPACE_STATE_DEPRECATED:
        evidence = f"the namespace {name} is deprecated, so Temporal starts no new run there"
        return [Check.warn(NAMESPACE, evidence, remedy_to_move(client))]
    return []


async def check_features(client: Client) -> list[Check]:
    """Check the server's release, the search attributes, updates and queries of a namespace that exists."""
    server, attributes, updates, queries = await asyncio.gather(
        check_server(client), check_search_attributes(client), _check_updates(client), _check_queries(client)
    )
    return [server, attributes, *updates, *queries]


def is_too_old(version: str) -> bool:
    """Whether a server's version is below `OLDEST_SERVER`. A server that reports no version is not too old."""
    found = re.match(r"v?(\d+)\.(\d+)", version)
    return found is not None and [*map(int, found.groups())] < [*map(int, OLDEST_SERVER.split("."))]


async def check_server(client: Client) -> Check:
    """Check the server's version. An old version is only a warning, because workers can still finish their runs."""
    name = "Temporal"
    try:
        info = await client.workflow_service.get_system_info(GetSystemInfoRequest(), timeout=TIMEOUT)
    except RPCError as error:
        return _unchecked(name, error)
    evidence = f"server {info.server_version} at {_address_of(client)}, namespace {client.namespace}"
    if is_too_old(info.server_version):
        needs = f"replace-etcd needs server {OLDEST_SERVER} or newer"
        return Check.warn(name, [evidence, needs], "let an operator upgrade Temporal")
    return Check.ok(name, evidence)


async def check_search_attributes(client: Client) -> Check:
    """Refuse search attributes with which a run would hang."""
    try:
        request = ListSearchAttributesRequest(namespace=client.namespace)
        listed = await client.operator_service.list_search_attributes(request, timeout=TIMEOUT)
    except RPCError as error:
        if error.status in REFUSED and await can_be_searched(client):
            return Check.ok(ATTRIBUTES, f"all {len(NAMES)} are registered")
        remedy = remedy_to_register(client, NAMES).because(
            "nothing needs to be done if the attributes are registered already"
        )
        return Check.warn(ATTRIBUTES, f"cannot be listed: {in_words(error)}", remedy)
    types = dict(listed.custom_attributes)
    missing = [name for name in NAMES if name not in types]
    mistyped = {name: types[name] for name in NAMES if types.get(name, KEYWORD) != KEYWORD}
    findings = [
        f"{name} has the type {_type_name(found)} instead of Keyword" for name, found in mistyped.items()
    ]
    if any(found != TEXT for found in mistyped.values()):
        return Check.refuse(ATTRIBUTES, [*findings, "a run would hang"], remedy_to_move(client))
    if missing:
        return await _refuse_missing(client, missing, keywords=list(types.values()).count(KEYWORD))
    if mistyped:  # a Text accepts the values of a Keyword, but a query matches their words
        return Check.warn(ATTRIBUTES, [*findings, "`list` may show other runs"], remedy_to_move(client))
    return Check.ok(ATTRIBUTES, f"all {len(NAMES)} are registered")


async def _refuse_missing(client: Client, missing: Sequence[str], *, keywords: int) -> Check:
    evidence = f"not registered: {', '.join(missing)}"
    if keywords + len(missing) > KEYWORDS_IN_SQL and await _has_sql_visibility(client):
        room = f"the namespace has {keywords} of the {KEYWORDS_IN_SQL} Keywords that SQL visibility allows by default"
        return Check.refuse(ATTRIBUTES, [evidence, room], remedy_to_move(client))
    by_worker = "a worker registers the attributes by itself, but only if it has permission"
    return Check.refuse(ATTRIBUTES, evidence, remedy_to_register(client, missing).because(by_worker))


async def _has_sql_visibility(client: Client) -> bool:
    """Return false if the store is not known, as with a token that is limited to one namespace."""
    try:
        info = await client.workflow_service.get_cluster_info(GetClusterInfoRequest(), timeout=TIMEOUT)
    except RPCError:
        return False
    return any(store in info.visibility_store for store in SQL_STORES)


async def can_be_searched(client: Client) -> bool:
    """Whether all search attributes are registered, for a token that may not list them.

    The server rejects a query that uses an unregistered search attribute.
    """
    try:
        await client.count_workflows(" AND ".join(f"{name} = 'x'" for name in NAMES), rpc_timeout=TIMEOUT)
    except RPCError:
        return False
    return True


async def _check_updates(client: Client) -> list[Check]:
    """Ask for the result of an update that nobody has sent. Server 1.25.0 does not report whether updates are on."""
    name = "updates"
    update = UpdateRef(workflow_execution=WorkflowExecution(workflow_id=UNUSED_ID), update_id=UNUSED_ID)
    request = PollWorkflowExecutionUpdateRequest(namespace=client.namespace, update_ref=update)
    try:
        await client.workflow_service.poll_workflow_execution_update(request, timeout=TIMEOUT)
    except RPCError as error:
        if remedy := remedy_to_enable(error):
            consequence = "`approve`, `abort` and the other answers to a run fail"
            return [Check.warn(name, [error.message.rstrip("."), consequence], remedy)]
        if error.status is not RPCStatusCode.NOT_FOUND:
            return [_unchecked(name, error)]
    return []


async def _check_queries(client: Client) -> list[Check]:
    """Send a query that neither the standard visibility of old servers nor server 1.22 understands."""
    try:
        await client.count_workflows(f"WorkflowId STARTS_WITH '{UNUSED_ID}'", rpc_timeout=TIMEOUT)
    except RPCError as error:
        evidence = [f"a query fails: {in_words(error).rstrip('.')}", "`list` and the gauges need queries"]
        remedy = "let an operator check that Temporal has advanced visibility, and that this identity may list runs"
        return [Check.warn("visibility", evidence, remedy)]
    return []


def remedy_to_enable(error: RPCError) -> Remedy | None:
    """Return the remedy if the error says that a feature is off. Only the text tells that from a missing permission."""
    for beginning, key in FEATURE_FLAGS.items():
        if error.message.startswith(beginning):
            return Remedy.of(f"let an operator set {key} to true in Temporal's dynamic configuration")
    return None


def explain(error: RPCError) -> str:
    """Return the message for a request that has failed, with the remedy if a feature is off."""
    message = f"Temporal returned an error: {in_words(error)}"
    remedy = remedy_to_enable(error)
    if any(detail.Is(NamespaceNotFoundFailure.DESCRIPTOR) for detail in error.grpc_status.details):
        remedy = Remedy.of("set TEMPORAL_NAMESPACE to the Temporal namespace of the worker")
    return f"{message.rstrip('.')}; {remedy}" if remedy else message


def remedy_to_create(client: Client) -> Remedy:
    """Return the remedy for a namespace that does not exist."""
    return Remedy.of(
        "set TEMPORAL_NAMESPACE to your namespace, or let an operator create this namespace",
        _create_namespace(client, client.namespace),
    )


def remedy_to_move(client: Client) -> Remedy:
    """Return the advice to use a new namespace. Removing an attribute from this namespace could break other users."""
    own = "replace-etcd" if client.namespace != "replace-etcd" else "replace-etcd-2"
    return Remedy.of(
        "let an operator create a namespace for replace-etcd alone",
        _create_namespace(client, own),
    ).then(f"set TEMPORAL_NAMESPACE={own} for the workers, the API and the commands, once no run is open")


def remedy_to_register(client: Client, names: Sequence[str]) -> Remedy:
    """Return the remedy for an identity that may not register search attributes."""
    options = [word for name in names for word in ("--name", name, "--type", "Keyword")]
    return Remedy.of(
        "let an operator register the search attributes",
        temporal_command(client, "operator search-attribute create", *options),
    ).otherwise("in Temporal Cloud, add them as Keyword with `tcld namespace search-attributes add` instead")


def temporal_command(client: Client, name: str, *options: str, namespace: str = "") -> OtherProgram:
    """Return a command of Temporal's CLI for the client's server, and by default for the client's namespace."""
    where = ["--address", _address_of(client), "--namespace", namespace or client.namespace]
    return OtherProgram(words=["temporal", *name.split(), *where, *options])


def _create_namespace(client: Client, name: str) -> OtherProgram:
    return temporal_command(client, "operator namespace create", "--retention", RETENTION, namespace=name)


def _address_of(client: Client) -> str:
    return client.service_client.config.target_host


def _type_name(found: IndexedValueType.ValueType) -> str:
    """Return the type as Temporal's CLI spells it, such as `KeywordList`."""
    return IndexedValueType.Name(found).removeprefix("INDEXED_VALUE_TYPE_").title().replace("_", "")


def _unchecked(name: str, error: RPCError) -> Check:
    return Check.warn(name, f"could not be checked: {in_words(error)}")
