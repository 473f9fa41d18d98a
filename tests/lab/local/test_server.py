"""Who can reach the local Temporal server, and what a command says if it cannot start one."""

import asyncio
import os
import socket
import stat
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from lab.binaries import temporal_program
from replace_etcd.cli.exits import Exit
from replace_etcd.cli.local.server import server_of
from replace_etcd.cli.local.session import _client_of
from tests.support.clients.binaries import beside_python

pytestmark = pytest.mark.needs("namespaces")

NOBODY = 65534
OUR_NETWORK = Path("/proc/self/ns/net").readlink()
WITHOUT_NAMESPACES = (
    *("unshare", "--user", "--map-root-user", "sh", "-c"),
    'echo 0 >/proc/sys/user/max_net_namespaces; exec "$@"',  # a limit of only this user namespace
    "sh",
)


def server_process(directory):
    for process in Path("/proc").glob("[0-9]*"):
        try:
            words = (process / "cmdline").read_text().split("\0")
            if (process / "cwd").readlink() == directory and words[0] != sys.executable:
                return process, int(words[words.index("--port") + 1])
        except OSError:
            continue
    raise AssertionError("no server runs")


def listening_ports(process):
    """The ports of the network namespace in which the process runs."""
    rows = [line.split() for line in (process / "net" / "tcp").read_text().splitlines()[1:]]
    return [int(row[1].partition(":")[2], 16) for row in rows if row[3] == "0A"]


async def as_another_user(address, *words):
    """Run the `temporal` CLI. Only root can be another user; an ordinary user's own processes are kept out, too."""
    other = {"user": NOBODY, "group": NOBODY, "extra_groups": []} if os.geteuid() == 0 else {}
    program = os.open(temporal_program(), os.O_RDONLY)  # the other user cannot search our home
    try:
        process = await asyncio.create_subprocess_exec(
            *(f"/proc/self/fd/{program}", *words, "--address", address, "--command-timeout", "60s"),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env={"HOME": "/nonexistent"},
            cwd="/",
            pass_fds=[program],
            **other,
        )
    finally:
        os.close(program)
    said = (await asyncio.wait_for(process.communicate(), 120))[0].decode()
    return process.returncode, said


@asynccontextmanager
async def running_server(parent, *, private):
    """A server and its directory. A private server's port is reserved outside, so the CLI reaches no other program."""
    for number in range(10):  # the port is free in the namespace, but may be in use outside
        directory = parent / str(number)
        (directory / "queues").mkdir(parents=True)
        with server_of(directory, temporal_program()) as server, socket.socket() as reserved:
            await server.attach(private=private)
            try:
                reserved.bind(("127.0.0.1", server_process(directory)[1] if private else 0))
            except OSError:
                continue
            yield server, directory
            return
    raise AssertionError("the port of every server was in use")


@pytest.mark.parametrize("private", [True, pytest.param(False, marks=pytest.mark.tier("all"))])
async def test_another_user_can_start_a_workflow_only_without_the_network_namespace(tmp_path, private):
    start = ("workflow", "start", "--type", "ReplaceEtcdReplica", "--task-queue", "q", "--workflow-id", "x")
    async with running_server(tmp_path, private=private) as (server, directory):
        client = await _client_of(server)
        process, port = server_process(directory)
        if not private:
            assert (await as_another_user(f"127.0.0.1:{port}", *start))[0] == 0
            await client.get_workflow_handle("x").describe()
            return
        assert (process / "ns" / "net").readlink() != OUR_NETWORK
        assert port in listening_ports(process)
        assert stat.S_IMODE((directory / "temporal.sock").stat().st_mode) == 0o700
        code, said = await as_another_user(f"127.0.0.1:{port}", *start)
        assert code != 0
        assert "connection refused" in said
        if os.geteuid() == 0:
            code, said = await as_another_user(f"unix://{directory}/temporal.sock", *start)
            assert code != 0
            assert "permission denied" in said
        assert (await client.count_workflows()).count == 0


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
async def test_without_a_network_namespace_the_person_must_be_the_only_user(ann):
    ann.program = [*WITHOUT_NAMESPACES, beside_python("kubectl-replace_etcd")]
    refused = await ann.runs("list", "-A", code=Exit.REFUSED)
    assert "other users of this machine could act with your kubeconfig" in refused.text
    assert "\n  export REPLACE_ETCD_ONLY_USER=true\n" in refused.text
    await ann.runs("list", "-A", REPLACE_ETCD_ONLY_USER="true")
    asking = await ann.begins("list", "-A", terminal=True)
    await asking.answers("Are you the only user of this machine? [y/N]", "y")
    await asking.ends(Exit.OK)


@pytest.mark.tier("ci")
@pytest.mark.timeout(600)
async def test_without_the_program_and_a_network_one_sentence_says_what_to_install(ann):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        mirror = f"http://127.0.0.1:{closed.getsockname()[1]}"
        listed = await ann.runs(
            "list", "-A", code=Exit.FAILED, PATH="/nonexistent", CONDA_CHANNEL_ALIAS=mirror
        )
    assert listed.text.splitlines()[-1].startswith("replace-etcd: install Temporal's CLI")
