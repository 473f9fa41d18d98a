"""Reads the state of the admin cluster and of etcd from outside, and waits until both are healthy."""

import asyncio
import hashlib
import json
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from lab.etcd_gateway import EtcdGateway, NotSent, Refused, Unreachable, encode
from lab.fixture.names import NAMESPACE
from lab.fixture.shapes import Facts
from lab.history import restart_count
from lab.kube_client import Json, KubeClient
from lab.models import Member, ObjectsView, PodView, Probe
from lab.nodes.tasks import cancelled

ANSWER_WITHIN, CATCH_UP_WITHIN = 2.0, 15.0
FLAG = re.compile(r"initial-cluster-state(?:=|\s+)(new|existing)")
VARIABLES = ("ETCD_INITIAL_CLUSTER_STATE", "STATE")
POLL = 0.05
PROBED_KEY = "lab/probe"
API_SERVERS, OTHERS = 3, 1
"""The number of API server pods plus the other user cluster's pod; etcd and the DaemonSet add one pod per member."""
NO_ANSWER = (NotSent, Refused, Unreachable)


async def until(holds: Callable[[], Awaitable[bool]]) -> None:
    """Poll until a condition holds; the caller must set the timeout."""
    while True:
        if await holds():
            return
        await asyncio.sleep(POLL)


def is_ready(item: Json) -> bool:
    """The Ready condition of a pod or node."""
    conditions = item.get("status", {}).get("conditions", [])
    return any(entry["type"] == "Ready" and entry["status"] == "True" for entry in conditions)


async def until_whole(client: KubeClient, members: int, budget: str, *, has_neighbours: bool = True) -> None:
    """Wait until every pod is Ready and the PodDisruptionBudgets have counted the pods."""
    others = API_SERVERS + OTHERS if has_neighbours else 0
    await until(lambda: _whole(client, members, budget, others))


async def _whole(client: KubeClient, members: int, budget: str, others: int) -> bool:
    found = await client.list("pods")
    if len(found) < 2 * members + others or not all(is_ready(pod) for pod in found):
        return False
    budgets = await client.list("poddisruptionbudgets", NAMESPACE)
    counted = {b["metadata"]["name"]: b.get("status", {}).get("currentHealthy") for b in budgets}
    return all(n == (members if name == budget else API_SERVERS) for name, n in counted.items())


async def until_healthy(gateway: EtcdGateway, replicas: Sequence[str]) -> None:
    """Wait until every member has a leader."""
    for replica in replicas:
        await until(partial(_has_leader, gateway, replica))


async def _has_leader(gateway: EtcdGateway, replica: str) -> bool:
    found = await _or_none(gateway.status(replica))
    return found is not None and found.get("leader", "0") != "0"


async def _or_none(answer: Awaitable[Json]) -> Json | None:
    try:
        return await answer
    except NO_ANSWER:
        return None


@dataclass(frozen=True)
class EtcdView:
    """The state of the user cluster's etcd as its members report it; all fields are empty if no member answers."""

    version: str
    leader: str | None
    members: list[Member]


async def etcd(gateway: EtcdGateway, replicas: Sequence[str]) -> EtcdView:
    """Read the status of every member, and the member list from a member that answers."""
    answers = await asyncio.gather(*(_or_none(gateway.status(name)) for name in replicas))
    found = {name: answer for name, answer in zip(replicas, answers, strict=True) if answer}
    leaders = [
        name for name, answer in found.items() if answer.get("leader") == answer["header"]["member_id"]
    ]
    healthy = {
        f"{int(answer['header']['member_id']):x}"
        for answer in found.values()
        if answer.get("leader", "0") != "0"
    }
    return EtcdView(
        version=next((str(answer["version"]) for answer in found.values()), ""),
        leader=leaders[0] if leaders else None,
        members=await _members(gateway, list(found), healthy),
    )


async def _members(gateway: EtcdGateway, answering: list[str], healthy: set[str]) -> list[Member]:
    for name in answering:
        try:
            listed = await gateway.members(name)
        except NO_ANSWER:
            continue
        members = [Member.model_validate({**item, "healthy": item["id"] in healthy}) for item in listed]
        return sorted(members, key=lambda member: member.name)
    return []


async def members_now(gateway: EtcdGateway, names: Sequence[str]) -> list[Member]:
    """Return the member list, confirmed by a quorum, from the first member to answer; empty without a quorum."""
    asked = [asyncio.create_task(gateway.members(name, linearizable=True)) for name in names]
    try:
        for answer in asyncio.as_completed(asked):
            with suppress(*NO_ANSWER):
                members = [Member.model_validate(item) for item in await answer]
                return sorted(members, key=lambda member: member.name)
    finally:
        await cancelled(*asked)
    return []


async def probe(gateway: EtcdGateway, replicas: Sequence[str]) -> Probe:
    """Read through every member, and write through the first member that has answered."""
    reading, stopped, accepts_writes = [], [], False

    async def read(replica: str) -> None:
        with suppress(Refused, Unreachable):
            try:
                await gateway.call(replica, "kv/range", {"key": encode(PROBED_KEY)})
                reading.append(replica)
            except NotSent:
                stopped.append(replica)

    await asyncio.gather(*map(read, replicas))
    if reading:
        with suppress(*NO_ANSWER):
            await gateway.put(reading[0], PROBED_KEY, "", timeout=ANSWER_WITHIN)
            accepts_writes = True
    return Probe(reading=frozenset(reading), stopped=frozenset(stopped), accepts_writes=accepts_writes)


async def pods(client: KubeClient) -> list[PodView]:
    """The pods of the user cluster's namespace."""
    return [_pod(item) for item in await client.list("pods", NAMESPACE)]


def _pod(pod: Json) -> PodView:
    return PodView(
        name=pod["metadata"]["name"],
        uid=pod["metadata"]["uid"],
        node=pod["spec"].get("nodeName", ""),
        phase=pod["status"].get("phase", "Pending"),
        ready=is_ready(pod),
        restarts=restart_count(pod),
        address=pod["status"].get("podIP", ""),
    )


async def ready_nodes(client: KubeClient) -> dict[str, bool]:
    """Return for each node whether it is Ready."""
    return {item["metadata"]["name"]: is_ready(item) for item in await client.list("nodes")}


async def objects(client: KubeClient, shape: Facts) -> ObjectsView:
    """Read the state of the objects that a replacement changes temporarily and must restore."""
    stateful_set, budget, nodes = await asyncio.gather(
        client.get("statefulsets", shape.stateful_set, NAMESPACE),
        client.find("poddisruptionbudgets", shape.budget, NAMESPACE),
        client.list("nodes"),
    )
    template = json.dumps(stateful_set["spec"]["template"], sort_keys=True)
    return ObjectsView(
        pdb_spec=budget["spec"] if budget else None,
        initial_cluster_state=_flag(stateful_set),
        update_strategy=stateful_set["spec"]["updateStrategy"],
        template_hash=hashlib.sha256(template.encode()).hexdigest()[:16],
        unschedulable_nodes=sorted(n["metadata"]["name"] for n in nodes if n["spec"].get("unschedulable")),
    )


def _flag(stateful_set: Json) -> str:
    """Return the initial cluster state in any form of lab/fixture/shapes.py; empty if it is set in a ConfigMap."""
    containers = stateful_set["spec"]["template"]["spec"]["containers"]
    words = [word for item in containers for word in (*item.get("command", []), *item.get("args", []))]
    variables = [entry for item in containers for entry in item.get("env", []) if entry["name"] in VARIABLES]
    said = FLAG.findall(" ".join(words)) + [entry["value"] for entry in variables if "value" in entry]
    return str(said[-1]) if said else ""


async def caught_up_keys(gateway: EtcdGateway, replica: str, prefix: str, revision: int) -> set[str] | None:
    """Return a member's keys once the member has reached a revision; None if the member does not answer.

    A member that answers is given time to catch up. A member that does not answer is given only the time of a restart.
    """
    clock = asyncio.get_running_loop().time
    began, keys, reached = clock(), None, 0
    while True:
        try:
            keys, reached = await gateway.keys(replica, prefix)
        except NO_ANSWER:
            keys, reached = None, 0
        patience = ANSWER_WITHIN if keys is None else CATCH_UP_WITHIN
        if (keys is not None and reached >= revision) or clock() - began > patience:
            return keys
        await asyncio.sleep(POLL)
