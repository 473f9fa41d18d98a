"""A container that is a plain process: its translated commands, its end, and the guards of the machine's files."""

import os
import signal
import socket
import subprocess
import sys

import pytest
from pydantic import ValidationError

from lab import namespaces
from lab.nodes.launcher import ContainerProcess, ExecProcess, Mount, StartFailed
from lab.nodes.plain import addresses, landlock, requirements
from lab.nodes.plain.launcher import PlainLauncher
from lab.nodes.plain.translation import Translation
from lab.options import LabOptions

DATA = "/replace-etcd-test/data"
VARIABLES = {"PATH": os.defpath, "DATA": DATA}


@pytest.mark.parametrize(
    ("text", "translated"),
    [
        ("/var/lib/etcd", "/lab/data"),
        ("--data-dir=/var/lib/etcd/member", "--data-dir=/lab/data/member"),
        ("case $1 in /var/lib/etcd|/var/lib/etcd/*)", "case $1 in /lab/data|/lab/data/*)"),
        ("/bin:/var/lib/etcd:/usr/bin", "/bin:/lab/data:/usr/bin"),
        ("/var/lib/etcd/wal/0.wal", "/lab/log/0.wal"),
        ("/var/lib/etcd-old /srv/var/lib/etcd /var/lib", "/var/lib/etcd-old /srv/var/lib/etcd /var/lib"),
        (
            "https://0.0.0.0:2379,https://etcd-0.etcd:2379",
            "https://127.128.0.1:2379,https://127.128.0.2:2379",
        ),
        ("https://etcd-0.etcd.example/var/lib/etcd", "https://etcd-0.etcd.example/var/lib/etcd"),
    ],
)
def test_paths_and_hosts_are_translated(text, translated):
    paths = {"/var/lib/etcd": "/lab/data", "/var/lib/etcd/wal": "/lab/log"}
    assert Translation(paths, {"0.0.0.0": "127.128.0.1", "etcd-0.etcd": "127.128.0.2"}).of(text) == translated  # noqa: S104


class Node:
    """Starts containers that sleep, and runs scripts in the latest of them."""

    def __init__(self, directory):
        self.directory = directory
        self.volume = directory / "volume"
        self.volume.mkdir()
        self.launcher = PlainLauncher({"etcd-0.etcd": "127.128.0.2"})
        self.containers = []

    async def start(self, *mounts, argv=("sleep", "infinity")):
        wanted = ContainerProcess(
            network="127.128.0.1",
            hostname="pod",
            root=str(self.directory),
            argv=list(argv),
            env=VARIABLES,
            mounts=list(mounts or [Mount(str(self.volume), DATA)]),
        )
        self.containers.append(await self.launcher.launch(wanted))
        return self.containers[-1]

    async def begin(self, script):
        return await self.launcher.launch(
            ExecProcess(self.containers[-1].pid, ["sh", "-c", script], VARIABLES)
        )

    async def run(self, script):
        return await (await self.begin(script)).wait()


@pytest.fixture
async def node(tmp_path):
    started = Node(tmp_path)
    yield started
    for container in started.containers:
        container.signal(signal.SIGKILL)
        await container.wait()


async def test_command_finds_its_volume_its_address_and_its_peers(node):
    await node.start()
    assert await node.run(f'mkdir "$DATA/a" && echo https://localhost https://etcd-0.etcd >{DATA}/urls') == 0
    assert await node.run(f"mv {DATA}/urls {DATA}/a") == 0
    assert (node.volume / "a/urls").read_text() == "https://127.128.0.1 https://127.128.0.2\n"


async def test_commands_end_with_their_container(node):
    container = await node.start()
    command = await node.begin("sleep infinity")
    container.signal(signal.SIGTERM)
    assert (await container.wait(), await command.wait()) == (128 + signal.SIGTERM, 128 + signal.SIGKILL)


async def test_missing_program_is_reported_in_the_words_of_runc(node):
    with pytest.raises(StartFailed, match=r'exec: "absent": executable file not found in \$PATH'):
        await node.start(argv=["absent"])


@pytest.mark.parametrize("create", [os.mkdir, lambda path: os.symlink("nowhere", path)])
async def test_container_does_not_start_if_the_machine_has_its_mount_path(node, tmp_path, create):
    create(tmp_path / "decoy")
    mounts = Mount(str(node.volume), DATA), Mount(str(node.volume), str(tmp_path / "decoy"))
    with pytest.raises(StartFailed, match=f"this machine has its own {tmp_path}/decoy"):
        await node.start(*mounts)


@pytest.mark.parametrize("name", ["my lab", "a;b", "a*", "$HOME", "it's"])
async def test_container_does_not_start_if_a_shell_would_misread_its_volume(node, tmp_path, name):
    with pytest.raises(StartFailed, match="a shell would misread the path"):
        await node.start(Mount(str(tmp_path / name), DATA))


@pytest.mark.needs("landlock")
@pytest.mark.parametrize(
    "script",
    ["cat {}/db", "ls {}", "echo >{}/db", "rm {}/db", "mkdir {}/new", "mv {}/db $DATA", "ln {}/db $DATA"],
)
async def test_path_that_is_not_translated_cannot_be_read_or_changed(node, tmp_path, script):
    decoy = tmp_path / "decoy"
    decoy.mkdir()
    (decoy / "db").write_text("precious")
    await node.start()
    assert await node.run(script.format(decoy)) != 0
    assert [file.read_text() for file in decoy.iterdir()] == ["precious"]


@pytest.mark.needs("landlock")
async def test_read_only_mount_cannot_be_changed(node):
    await node.start(Mount(str(node.volume), DATA, read_only=True))
    assert (await node.run("ls $DATA"), await node.run("touch $DATA/file")) == (0, 1)


async def test_container_runs_on_a_kernel_without_landlock(node, monkeypatch):
    monkeypatch.setattr(landlock, "version", lambda: -1)
    await node.start()
    assert await node.run("touch $DATA/file") == 0


def test_first_process_of_a_lab_kills_orphans_and_paused_processes():
    script = """
import subprocess
from lab.init import become_subreaper, kill_descendants
become_subreaper()
subprocess.run(["sh", "-c", "(sleep infinity & wait) & sleep infinity & kill -STOP $!"], start_new_session=True)
kill_descendants()
"""
    # The output ends only when no process has the pipe open.
    subprocess.run([sys.executable, "-c", script], stdout=subprocess.PIPE, check=True, timeout=120)


def test_two_labs_get_different_addresses(monkeypatch):
    choices = iter([addresses.BLOCKS[0], addresses.BLOCKS[0], *addresses.BLOCKS[1:]])
    monkeypatch.setattr(addresses.secrets, "choice", lambda _: next(choices))
    first, second = addresses.LoopbackAddresses(3), addresses.LoopbackAddresses(3)
    assert len({*first.of_nodes, *second.of_nodes, first.unused(), first.unused()}) == 8
    first.close()
    second.close()


@pytest.mark.needs("plain processes")
def test_port_that_is_taken_on_all_addresses_is_an_obstacle(monkeypatch):
    with socket.socket() as other:
        other.bind((addresses.UNCLAIMED_ADDRESS, 0))
        port = other.getsockname()[1]
        monkeypatch.setattr(requirements, "PEER_PORT", port)
        assert requirements.obstacle() == f"a program listens on port {port} of all addresses"


@pytest.mark.parametrize("options", [{"shape": "kamaji"}, {"nodes": "real"}, {"disk_size": "1GB"}])
def test_what_needs_namespaces_is_refused(options):
    with pytest.raises(ValidationError, match="only a lab with namespaces has"):
        LabOptions(has_namespaces=False, **options)


@pytest.mark.parametrize(
    ("programs", "cause", "remedy"),
    [
        ({}, "unshare is not installed", "Install the package util-linux"),
        ({"unshare": "true", "nsenter": "true"}, "ip is not installed", "Install the package iproute2"),
        ({"unshare": "echo denied >&2; exit 1"}, "denied", "--privileged|sudo sysctl"),
    ],
)
async def test_lack_of_namespaces_has_its_cause_and_a_remedy(monkeypatch, tmp_path, programs, cause, remedy):
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("lab.binaries.SBIN", ())
    with pytest.raises(namespaces.NoNamespaces, match=remedy) as raised:
        await namespaces.isolation()
    assert raised.value.cause == cause
