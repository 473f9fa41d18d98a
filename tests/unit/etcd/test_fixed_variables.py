"""`etcdctl` in an image without `env` and `sh` uses the container's variables. Tested against a real etcd."""

import asyncio
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from typing import Any

import pytest

from lab.binaries import etcd_folder
from replace_etcd.diagnosis.advice.outside_template import remedy_to_ask
from replace_etcd.diagnosis.observation.access import ReachedBy, try_other_accesses
from replace_etcd.etcd.etcdctl import OutcomeKind
from replace_etcd.etcd.health import ClusterHealth, read_statuses
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.cluster import CommandResult, Kind, Object
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.shapes.etcdctl_access import accesses
from replace_etcd.models.errors import CommandFailed, NotYet, OutcomeUnknown
from replace_etcd.replacement.preflight.facts import Manifest
from tests.support.doubles.stateful_sets import stateful_set
from tests.support.etcd.scripted_etcd import ScriptedEtcd
from tests.support.faults.ports import reserve
from tests.support.network.addresses import refused_address
from tests.support.scripted.script import TARGET

pytestmark = pytest.mark.tier("ci")

PODS = {"db-0": "127.0.0.10", "db-1": "127.0.0.11", "db-2": "127.0.0.12"}
SURVIVORS = ["db-0", "db-1"]
SECONDS = 10
OWN = {"ETCDCTL_ENDPOINTS": "{own}"}


@dataclass(frozen=True)
class Members:
    """Three members on loopback addresses of their own. The member of db-2 has served, and is dead."""

    port: int

    def url(self, pod: str) -> str:
        return f"http://{PODS[pod]}:{self.port}"


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Members]:
    folder = tmp_path_factory.mktemp("etcd")
    with ExitStack() as stack:
        client, peer = (stack.enter_context(reserve()).getsockname()[1] for _ in range(2))
        found, peers = Members(client), {pod: f"http://{ip}:{peer}" for pod, ip in PODS.items()}
        log, processes = stack.enter_context((folder / "log").open("w")), {}
        for pod in PODS:
            flags = {"name": pod, "initial-cluster": ",".join(f"{name}={url}" for name, url in peers.items())}
            flags |= dict.fromkeys(("listen-client-urls", "advertise-client-urls"), found.url(pod))
            flags |= dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), peers[pod])
            command = [etcd_folder() / "etcd", *(f"--{name}={value}" for name, value in flags.items())]
            processes[pod] = stack.enter_context(
                subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)
            )
            stack.callback(processes[pod].kill)
        for pod in PODS:
            write = [f"--endpoints={found.url(pod)}", "--command-timeout=60s", "put", "key", "value"]
            subprocess.run([etcd_folder() / "etcdctl", *write], check=True, capture_output=True)
        processes["db-2"].terminate()  # a leader hands over before it ends
        processes["db-2"].wait()
        yield found


class Distroless(ScriptedEtcd):
    """An admin cluster whose pods have only etcdctl, and these variables. `{own}` is the pod's own member."""

    def __init__(self, members: Members, variables: dict[str, str]) -> None:
        super().__init__()
        self._members, self._variables = members, variables

    async def execute(
        self, namespace: str, pod: str, container: str, command: list[str], *, seconds: float
    ) -> CommandResult:
        if command[0] != "etcdctl":
            raise OutcomeUnknown(f'exec: "{command[0]}": executable file not found in $PATH')
        addresses = {name.replace("-", ""): self._members.url(name) for name in PODS}
        addresses["own"] = self._members.url(pod).removeprefix("http://")
        process = await asyncio.create_subprocess_exec(
            etcd_folder() / "etcdctl",
            *command[1:],
            env={name: value.format(**addresses) for name, value in self._variables.items()},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        output, errors = await process.communicate()
        return CommandResult(output.decode(), errors.decode(), process.returncode or 0)

    async def get(self, kind: Kind, name: str, namespace: str | None = None) -> Object:
        running = [{"name": "etcd", "state": {"running": {}}}]
        return Pod({"status": {"podIP": PODS[name], "containerStatuses": running}})


def declared(variables: dict[str, str], source: str) -> dict[str, Any]:
    """Return what the pod template shows of the variables."""
    reference = {"valueFrom": {"secretKeyRef": {"name": "secret", "key": "key"}}}
    shown: dict[str, dict[str, Any]] = {
        "env": {"env": [{"name": name, "value": value} for name, value in variables.items()]},
        "secretKeyRef": {"env": [{"name": name, **reference} for name in variables]},
        "envFrom": {"envFrom": [{"secretRef": {"name": "secret"}}]},
        "image": {},
    }
    return shown[source]


async def searched(
    members: Members, variables: dict[str, str], source: str = "env", seconds: float = SECONDS
) -> tuple[Survivors, ReachedBy, ClusterHealth]:
    """Look for working options as the preflight does."""
    cluster = Distroless(members, variables)
    command = ["etcd", f"--listen-client-urls=http://0.0.0.0:{members.port}"]
    made = stateful_set("db", command=command, **declared(variables, source))
    tools = cluster.tools()
    pods = {pod: await cluster.get(Kind("v1", "pods", "Pod"), pod) for pod in SURVIVORS}
    objects = Manifest(made, "etcd", pods=pods).objects
    objects = replace(objects, etcdctl=accesses(objects.container, tools.settings, "tenant")[0])
    first = await read_statuses(Survivors(tools), ReachedBy.of(objects), SURVIVORS, seconds=seconds)
    assert first.statuses == {}
    asked = await try_other_accesses(tools, objects.with_answers(first), seconds)
    return Survivors(tools), ReachedBy.of(asked), asked.health


@pytest.mark.parametrize("source", ["env", "secretKeyRef", "envFrom", "image"])
@pytest.mark.server
async def test_each_member_answers_through_the_variables_of_its_pod(members: Members, source: str) -> None:
    variables = OWN | {"ETCDCTL_COMMAND_TIMEOUT": "9500ms", "ETCDCTL_DIAL_TIMEOUT": "", "ETCDCTL_API": "3"}
    survivors, reached, health = await searched(members, variables, source)
    listed = await survivors.members_by(reached, "db-0")
    answered = {pod: status.member_id for pod, status in health.statuses.items()}
    assert answered == {member.name: member.id for member in listed if member.name in SURVIVORS}


@pytest.mark.parametrize("endpoints", ["{db0},{db1}", "{own},{db2}"])
@pytest.mark.server
async def test_a_variable_that_names_other_members_is_not_used(members: Members, endpoints: str) -> None:
    *_, health = await searched(members, {"ETCDCTL_ENDPOINTS": endpoints, "ETCDCTL_COMMAND_TIMEOUT": "1s"})
    assert health.statuses == {}
    assert "not only the member of db-0" in health.why_silent
    assert "must not be restarted" in remedy_to_ask([health.why_silent]).sentence


async def test_member_without_a_quorum_is_silent_and_its_image_is_not_blamed() -> None:
    """Such a member accepts connections, and answers none."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        *_, health = await searched(Members(silent.getsockname()[1]), {"ETCD_ROOT_PASSWORD": "a"}, seconds=1)
    assert [silence.kind for silence in health.silent.values()] == [OutcomeKind.NOT_REACHABLE] * 2


@pytest.mark.server
async def test_one_member_cannot_answer_for_another_pod(members: Members) -> None:
    *_, health = await searched(members, {"ETCDCTL_ENDPOINTS": "{db0}"})
    assert list(health.statuses) == ["db-0"]


@pytest.mark.parametrize(
    "variable",
    [
        "WRITE_OUT=json",
        "HEX=true",
        "CLUSTER=true",
        "DISCOVERY_SRV=db",
        "COMMAND_TIMEOUT=1m",
        "DIAL_TIMEOUT=10.5s",
    ],
)
@pytest.mark.server
async def test_a_variable_that_changes_the_answers_is_not_used(members: Members, variable: str) -> None:
    name, _, value = f"ETCDCTL_{variable}".partition("=")
    *_, health = await searched(members, OWN | {name: value})
    assert health.statuses == {}
    assert "must not be restarted" in remedy_to_ask([health.why_silent]).sentence


@pytest.mark.server
async def test_a_survivor_still_probes_other_members(members: Members) -> None:
    survivors, reached, health = await searched(members, OWN)
    target = TARGET.model_copy(update={"etcdctl": reached.etcdctl})

    async def probe(place: Any, url: str) -> Any:
        return await survivors.status(place, "db-0", endpoint=url, seconds=2)

    with refused_address() as unlisted:
        alive, dead, not_asked, removed = await asyncio.gather(
            probe(reached, members.url("db-1")),
            probe(reached, members.url("db-2")),
            probe(reached, f"http://{unlisted}"),
            probe(target, f"http://{unlisted}"),
            return_exceptions=True,
        )
    assert not isinstance(alive, BaseException)
    assert alive.member_id == health.statuses["db-1"].member_id
    assert [type(state) for state in (dead, not_asked, removed)] == [CommandFailed, NotYet, CommandFailed]


@pytest.mark.server
async def test_a_probe_that_asks_nobody_is_not_taken_for_silence(members: Members) -> None:
    survivors, reached, _ = await searched(members, OWN)
    with pytest.raises(NotYet, match="could not be probed"):
        await survivors.status(reached, "db-2", endpoint=members.url("db-1"), seconds=1)
