"""Stands in for the kubelets of many user clusters: etcd pods run in a model of etcd, or as bare processes.

A command takes effect even if its connection is lost. The utility Pod's scripts really run, by /bin/sh in a temporary
directory; `etcdctl` is the model's (tests/support/faults/etcdctl.py). Any other command fails with its text.
"""

import asyncio
import fcntl
import hashlib
import json
import os
import shlex
import shutil
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, MutableMapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType
from typing import Self

from lab.fixture.names import CERTIFICATES, DATA_DIRECTORY, REPLICAS
from lab.history import restart_count
from lab.judge import Sighting
from lab.kube_client import ApiError, Json, KubeClient
from replace_etcd.etcd.client import END, in_one_command
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods import gated_pod
from replace_etcd.kubernetes.pods.gated_pod import END_UTILITY_CONTAINER
from replace_etcd.kubernetes.pods.next_volume import is_of_volume_trial
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER as UTILITY_CONTAINER
from replace_etcd.kubernetes.pods.wipe import CONTENTS, DELETE_OLD_DATA
from tests.support.etcd.empty_database import empty_database
from tests.support.faults import etcdctl
from tests.support.faults.etcdctl import Answer, UnknownCommand
from tests.support.faults.judge import Listed
from tests.support.faults.membership import Directory, Etcd, Refused, TimedOut
from tests.support.faults.proxy import NotRunning
from tests.support.faults.user_cluster import FAILED, LEARNER, UTILITY, flag_in, is_ready

STDOUT, STDERR, STATUS = 1, 2, 3
SETTLE, ELECTION = 0.5, 0.05
TEND, TENDED_AT_ONCE = 0.1, 100
LONGEST_BACK_OFF = 8.0
SCRATCH = "/snapshot"
ON_THE_VOLUME = (CONTENTS, DELETE_OLD_DATA)
"""The scripts that also run in the failed replica's own container."""
RAW = "surrogateescape"
SAVE = """#!/bin/sh
for file; do :; done
cp "${0%/*}/snapshot.db" "$file"
"""


class Disks(MutableMapping[str, Directory]):
    """Data directories on the real file system, so that the real wipe script runs on them.

    A running etcd locks its own.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self._known: dict[str, Directory] = {}
        self._locks: dict[str, int] = {}

    def path(self, name: str) -> Path:
        """The root of a replica's volume."""
        return self.root / name

    def __getitem__(self, name: str) -> Directory:
        try:
            return self._known[self._database(name).read_text()]
        except FileNotFoundError:
            raise KeyError(name) from None

    def __setitem__(self, name: str, directory: Directory) -> None:
        database = self._database(name)
        database.parent.mkdir(parents=True, exist_ok=True)
        (self.path(name) / "member" / "wal").mkdir(exist_ok=True)
        token = uuid.uuid4().hex
        self._known[token] = directory
        database.write_text(token)

    def __delitem__(self, name: str) -> None:
        shutil.rmtree(self.path(name) / "member")

    def __iter__(self) -> Iterator[str]:
        return (name for name in REPLICAS if (self.path(name) / "member").is_dir())

    def __len__(self) -> int:
        return len(list(iter(self)))

    def lock(self, name: str) -> None:
        """Lock a data directory, as a running etcd does."""
        with suppress(FileNotFoundError):
            self._locks[name] = os.open(self._database(name), os.O_RDWR)
            fcntl.flock(self._locks[name], fcntl.LOCK_EX | fcntl.LOCK_NB)

    def unlock(self, name: str) -> None:
        """Unlock a data directory, as etcd does when it exits."""
        if name in self._locks:
            os.close(self._locks.pop(name))

    def _database(self, name: str) -> Path:
        return self.path(name) / "member" / "snap" / "db"


@dataclass
class Running:
    """A pod that a node runs."""

    pod: Json
    restarts: int = 0
    back_off: float = 1.0
    again_at: float = 0.0
    reported: bool | None = None
    reporting: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Serializes status reports; otherwise an older report could overwrite a newer one for good."""

    @property
    def name(self) -> str:
        """The name of the pod; for a learner Pod whose gate is open, the name of the member that it runs."""
        return _member_of(self.pod)

    @property
    def uid(self) -> str:
        """The UID of the pod."""
        return str(self.pod["metadata"]["uid"])

    @property
    def seen(self) -> Sighting:
        """The current state of the pod, for the judge."""
        return Sighting(self.name, self.uid, restart_count(self.pod), deleted=False)


@dataclass
class Cluster(ABC):
    """One user cluster's etcd, its disks, and the observed states of its pods."""

    namespace: str
    disks: Disks
    pods: dict[str, Running] = field(default_factory=dict, init=False)
    sightings: list[Sighting] = field(default_factory=list, init=False)
    acknowledged: set[str] = field(default_factory=set, init=False)
    never_rejoins: bool = field(default=False, init=False)
    """If true, the failed replica's container is no longer started."""

    @property
    def initial_cluster(self) -> str:
        """The value of `--initial-cluster`, if the members have other peer URLs than the vendor's."""
        return ""

    @property
    @abstractmethod
    def removed(self) -> Sequence[str]:
        """The id of every member that was ever removed, as far as `members` has seen it."""

    @abstractmethod
    async def members(self) -> tuple[Listed, ...]:
        """The member list, in the order of the names."""

    @abstractmethod
    async def takes_writes(self) -> bool:
        """Whether a new write is acknowledged."""

    @abstractmethod
    async def read(self) -> dict[str, frozenset[str]]:
        """Return the keys that each responding member has locally."""

    @abstractmethod
    async def raise_alarm(self, name: str) -> None:
        """Raise NOSPACE for a member."""

    @abstractmethod
    def start(self, running: Running) -> None:
        """Start a member from its pod's own arguments."""

    @abstractmethod
    def stop(self, name: str) -> None:
        """Kill a member with SIGKILL."""

    @abstractmethod
    def runs(self, name: str) -> bool:
        """Whether a member's process is alive."""

    @abstractmethod
    def damage(self, name: str) -> None:
        """Damage the data directory of a stopped member, so that the member cannot start from it."""

    @abstractmethod
    async def ctl(self, name: str, arguments: Sequence[str]) -> Answer:
        """Run `etcdctl` in a member's pod."""

    @abstractmethod
    def write(self) -> None:
        """Write a key, as a client would."""

    @abstractmethod
    async def until_whole(self) -> None:
        """Wait until every member has joined."""

    @abstractmethod
    def tick(self) -> None:
        """Apply the changes that have become due."""

    @abstractmethod
    async def close(self) -> None:
        """Stop all members."""


@dataclass
class ModelCluster(Cluster):
    """A user cluster whose etcd is the model of `membership`."""

    etcd: Etcd = field(init=False)

    def __post_init__(self) -> None:
        self.etcd = Etcd(self.disks, settle=SETTLE, election=ELECTION)

    async def takes_writes(self) -> bool:
        """Write another key, and return whether it was acknowledged."""
        before = len(self.acknowledged)
        self.write()
        return len(self.acknowledged) > before

    def write(self) -> None:
        """Write a key through any member that accepts it, and record the key if it is acknowledged."""
        key = f"key-{len(self.acknowledged):06d}"
        for name in REPLICAS:
            with suppress(Refused, TimedOut):
                self.etcd.put(name, key)
                self.acknowledged.add(key)
                return

    @property
    def removed(self) -> Sequence[str]:
        """The id of every member that was removed from the model."""
        return [f"{identity:x}" for identity in self.etcd.removals]

    async def members(self) -> tuple[Listed, ...]:
        """Return the member list of the first member."""
        group = self.etcd.view(REPLICAS[0])
        listed = (Listed(f"{member.id:x}", member.name, member.learner) for member in group.members)
        return tuple(sorted(listed, key=lambda member: (member.name, member.id)))

    async def raise_alarm(self, name: str) -> None:
        """Raise NOSPACE for a member in the model."""
        self.etcd.raise_alarm(name)

    async def read(self) -> dict[str, frozenset[str]]:
        """Return the keys that each member's process has applied."""
        found = {}
        for name in REPLICAS:
            with suppress(TimedOut):
                found[name] = frozenset(self.etcd.keys(name))
        return found

    def start(self, running: Running) -> None:
        """Start a member, and lock its data directory as etcd does."""
        if self.never_rejoins and running.name == FAILED:
            return
        self.etcd.start(running.name, flag_in(running.pod["spec"]), REPLICAS)
        if self.etcd.processes[running.name].runs:
            self.disks.lock(running.name)

    def stop(self, name: str) -> None:
        """Stop a member, and unlock its data directory."""
        if name in self.etcd.processes:
            self.etcd.stop(name)
        self.disks.unlock(name)

    def runs(self, name: str) -> bool:
        """Whether the member's process is alive in the model."""
        process = self.etcd.processes.get(name)
        return process is not None and process.code is None

    def damage(self, name: str) -> None:
        """Mark a member's data directory as damaged in the model."""
        self.etcd.break_disk(name)

    async def ctl(self, name: str, arguments: Sequence[str]) -> Answer:
        """Run the model's `etcdctl`."""
        return etcdctl.run(self.etcd, name, arguments)

    async def until_whole(self) -> None:
        """Return at once: in the model, members join as they start."""

    def tick(self) -> None:
        """Advance the model, and unlock the data directories of members that have exited."""
        self.etcd.tick()
        for name in self.etcd.processes:
            if not self.runs(name):
                self.disks.unlock(name)

    async def close(self) -> None:
        """Do nothing: the model has no processes to stop."""


class Nodes[C: Cluster]:
    """The kubelets of all nodes."""

    def __init__(
        self,
        client: KubeClient,
        certificates: dict[str, bytes],
        root: Path,
        cluster: Callable[[str, Disks], C],
    ) -> None:
        self.clusters: dict[str, C] = {}
        self._cluster = cluster
        self.unknown: list[str] = []
        """Commands that the model does not implement; any entry fails the test."""
        self._client = client
        self._root = root
        self._certificates = root / "certificates"
        self._certificates.mkdir(parents=True)
        for name, content in certificates.items():
            (self._certificates / name).write_bytes(content)
        _etcd_tools(root / "bin")
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        self._keep(self._follow())
        self._keep(self._tend())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(*(cluster.close() for cluster in self.clusters.values()))

    def add(self, namespace: str) -> C:
        """Register a user cluster; call this before its objects are created."""
        cluster = self.clusters[namespace] = self._cluster(namespace, Disks(self._root / namespace))
        for replica in REPLICAS:
            cluster.disks.path(replica).mkdir(parents=True)
        return cluster

    async def retire(self, namespace: str) -> None:
        """Stop the processes of a user cluster, and stop managing its pods."""
        await self.clusters.pop(namespace).close()

    async def destroy(self, namespace: str) -> None:
        """Damage the failed replica's data directory, stop its process, and report the pod's new status."""
        cluster = self.clusters[namespace]
        cluster.stop(FAILED)
        cluster.damage(FAILED)
        await self._report(namespace, cluster.pods[FAILED])

    def _keep(self, work: object) -> None:
        task: asyncio.Task[None] = asyncio.create_task(work)  # type: ignore[arg-type]
        self._tasks.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self.unknown.append(repr(error))

    # Pods

    async def _follow(self) -> None:
        while True:
            async for kind, pod in self._client.watch("pods"):
                cluster = self.clusters.get(pod["metadata"]["namespace"])
                if cluster is not None:
                    _sight(cluster, kind, pod)
                    self._take(cluster, kind, pod)

    def _take(self, cluster: C, kind: str, pod: Json) -> None:
        name, uid, namespace = _member_of(pod), pod["metadata"]["uid"], pod["metadata"]["namespace"]
        if name != pod["metadata"]["name"]:  # the gate has opened
            cluster.pods.pop(pod["metadata"]["name"], None)
        known = cluster.pods.get(name)
        if known is not None and known.uid == uid:
            known.pod = pod
        if kind == "DELETED" or "deletionTimestamp" in pod["metadata"]:
            if known is not None and known.uid == uid:
                del cluster.pods[name]
                cluster.stop(name)
            if kind != "DELETED" and pod["metadata"].get("deletionGracePeriodSeconds"):
                self._keep(self._remove(namespace, pod["metadata"]["name"], uid))
        elif pod["spec"].get("nodeName") and (known is None or known.uid != uid):
            if known is not None:  # a learner Pod beside the member's own pod: one etcd has the directory
                cluster.stop(name)
            running = cluster.pods[name] = Running(pod)
            if name in REPLICAS:
                cluster.start(running)
            self._keep(self._report(namespace, running))

    async def _remove(self, namespace: str, name: str, uid: str) -> None:
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
        with suppress(ApiError):  # gone already
            await self._client.delete("pods", name, namespace, options)

    async def _tend(self) -> None:
        """Detect processes that have exited, and restart them with a growing backoff."""
        now = asyncio.get_running_loop().time
        while True:
            await asyncio.sleep(TEND * max(1.0, len(self.clusters) / TENDED_AT_ONCE))
            for namespace, cluster in self.clusters.items():
                cluster.tick()
                for running in list(cluster.pods.values()):
                    if running.name in REPLICAS and not cluster.runs(running.name):
                        self._restart(cluster, running, now())
                    if running.name in REPLICAS and running.reported != cluster.runs(running.name):
                        self._keep(self._report(namespace, running))

    def _restart(self, cluster: C, running: Running, now: float) -> None:
        if not running.again_at:
            running.again_at = now + running.back_off
        elif now >= running.again_at:
            running.back_off = min(2 * running.back_off, LONGEST_BACK_OFF)
            running.again_at = 0.0
            running.restarts += 1
            cluster.start(running)

    async def _report(self, namespace: str, running: Running) -> None:
        """Report a pod as running, and as Ready if its readiness probe would pass."""
        async with running.reporting:
            cluster = self.clusters.get(namespace)
            if cluster is None:  # retired meanwhile
                return
            running.reported = ready = cluster.runs(running.name) if running.name in REPLICAS else True
            with suppress(ApiError):  # gone meanwhile
                await self._client.patch(
                    "pods",
                    running.pod["metadata"]["name"],
                    {"status": _pod_status(running, ready=ready)},
                    namespace,
                    subresource="status",
                )

    # Exec

    async def execute(self, namespace: str, name: str, command: list[str]) -> dict[int, bytes]:
        """Run a command in a pod; return its stdout, stderr and Status."""
        cluster = self.clusters.get(namespace)
        pod = name
        if cluster is None or name not in cluster.pods:
            name = name.removesuffix(LEARNER)
        if cluster is None or name not in cluster.pods or cluster.pods[name].pod["metadata"]["name"] != pod:
            raise NotRunning(404)
        if name in REPLICAS and not cluster.runs(name):
            raise NotRunning(500)
        try:
            answer = await self._run(cluster, cluster.pods[name], command)
        except UnknownCommand as error:
            self.unknown.append(str(error))
            answer = Answer(stderr=f"the model knows no {error}", exit_code=127)
        status = json.dumps(_status(answer.exit_code)).encode()
        output, errors = (text.encode(errors=RAW) for text in (answer.stdout, answer.stderr))
        return {STDOUT: output, STDERR: errors, STATUS: status}

    async def _run(self, cluster: C, running: Running, command: list[str]) -> Answer:
        is_of_etcd = command[0] in ("etcdctl", "cat") or command[:3] == in_one_command([])[:3]
        is_beside_etcd = running.pod["metadata"]["name"].endswith(LEARNER) and not is_of_etcd
        if running.name.startswith(UTILITY) or running.name.endswith(LEARNER) or is_beside_etcd:
            return await self._run_in_utility_container(cluster, running, command)
        if command[0] == "etcdctl":
            return await cluster.ctl(running.name, command[1:])
        if command[0] == "cat":
            return self._read(command[1:])
        if running.name in REPLICAS and command[:3] == in_one_command([])[:3]:
            return await self._ask_each(cluster, running, command[4:])
        if running.name == FAILED and command[:2] == ["/bin/sh", "-c"] and command[2] in ON_THE_VOLUME:
            return await self._shell(cluster, running, command)
        raise UnknownCommand(f"{' '.join(command)} in {running.name}")

    async def _run_in_utility_container(self, cluster: C, running: Running, command: list[str]) -> Answer:
        if command[-1] == END_UTILITY_CONTAINER:
            running.restarts += gated_pod.is_closed(Pod(running.pod))
            await self._report(cluster.namespace, running)
            return Answer()
        if command[0] == "etcdctl":
            return await cluster.ctl(FAILED, command[1:])
        if command[0] in ("/bin/sh", "sh"):
            return await self._shell(cluster, running, command)
        raise UnknownCommand(f"{' '.join(command)} in {running.name}")

    async def _ask_each(self, cluster: C, running: Running, questions: list[str]) -> Answer:
        """Run each `etcdctl` command of a batch, as the batch's shell script does."""
        output = errors = ""
        for question in questions:
            answer = await self._run(cluster, running, shlex.split(question))
            output += f"{answer.stdout}\n{END} {answer.exit_code}\n"
            errors += f"{answer.stderr}\n{END}\n"
            if answer.exit_code:
                break
        return Answer(output, errors)

    def _read(self, paths: list[str]) -> Answer:
        """Read the certificates, which every etcd pod mounts."""
        files = [Path(path.replace(CERTIFICATES, str(self._certificates))) for path in paths]
        there = "".join(file.read_text() for file in files if file.is_file())
        return Answer(there, exit_code=0 if all(file.is_file() for file in files) else 1)

    async def _shell(self, cluster: C, running: Running, command: list[str]) -> Answer:
        """Run a script of the utility Pod, with the pod's paths mapped to local directories."""
        scratch = self._root / "pods" / running.uid
        (scratch / ".utility").mkdir(parents=True, exist_ok=True)
        volume = cluster.disks.path(FAILED)
        if is_of_volume_trial(Pod(running.pod)):
            volume = scratch / "new-volume"
            volume.mkdir(exist_ok=True)
        places = {
            DATA_DIRECTORY: str(volume),
            CERTIFICATES: str(self._certificates),
            SCRATCH: str(scratch),
        }
        for inside, outside in places.items():
            command = [word.replace(inside, outside) for word in command]
        process = await asyncio.create_subprocess_exec(
            *command,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env={"PATH": f"{self._root}/bin:{os.environ['PATH']}", **_environment(running)},
        )
        output, errors = await process.communicate()
        return Answer(output.decode(errors=RAW), errors.decode(errors=RAW), process.returncode or 0)


def _member_of(pod: Json) -> str:
    name = str(pod["metadata"]["name"])
    return name if gated_pod.is_closed(Pod(pod)) else name.removesuffix(LEARNER)


def _pod_status(running: Running, *, ready: bool) -> Json:
    word = "True" if ready else "False"
    since = "2026-01-01T00:00:00Z"
    entry = {"status": word, "lastTransitionTime": since}
    state = {"running": {"startedAt": since}} if ready else {"waiting": {"reason": "CrashLoopBackOff"}}
    last = {} if ready else {"lastState": {"terminated": {"exitCode": 1}}}
    if running.pod["metadata"]["name"].endswith("-template-trial"):  # each of its commands prints a version
        state = {"terminated": {"exitCode": 0}}
    at_gate = {
        "waiting": {
            "reason": "CreateContainerConfigError",
            "message": f"missing value for {gated_pod.GATE_VARIABLE}",
        }
    }
    is_closed = gated_pod.is_closed(Pod(running.pod))
    if is_closed and running.restarts:
        last = {"lastState": {"terminated": {"exitCode": 0}}}
    return {
        "phase": "Running",
        "conditions": [
            *({"type": kind, **entry} for kind in ("PodScheduled", "ContainersReady")),
            {
                "type": "Ready",
                **entry,
                **({"status": "False"} if running.pod["spec"].get("readinessGates") else {}),
            },
        ],
        "containerStatuses": [
            {
                "name": item["name"],
                "ready": ready,
                "restartCount": running.restarts,
                "image": "",
                "imageID": "",
                "state": at_gate if is_closed and item["name"] != UTILITY_CONTAINER else state,
                **last,
            }
            for item in running.pod["spec"]["containers"]
        ],
    }


def _etcd_tools(folder: Path) -> None:
    """Provide the etcd tools for the PATH of the utility Pod's scripts.

    Every snapshot has the same content and checksum.
    """
    folder.mkdir(parents=True)
    content = empty_database()
    (folder / "snapshot.db").write_bytes(content + hashlib.sha256(content).digest())
    (folder / "etcdctl").write_text(SAVE)
    (folder / "etcdctl").chmod(0o755)


def _environment(running: Running) -> dict[str, str]:
    container = running.pod["spec"]["containers"][-1]
    given = {}
    for variable in container.get("env", ()):
        if "value" in variable:
            given[variable["name"]] = variable["value"]
        elif variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.uid":
            given[variable["name"]] = running.uid
    return given


def _sight(cluster: Cluster, kind: str, pod: Json) -> None:
    name = pod["metadata"]["name"]
    if name in REPLICAS:
        seen = Sighting(name, pod["metadata"]["uid"], restart_count(pod), deleted=kind == "DELETED")
        if seen not in cluster.sightings[-len(REPLICAS) :]:
            cluster.sightings.append(seen)


def _status(code: int) -> Json:
    if code == 0:
        return {"metadata": {}, "status": "Success"}
    causes = [{"reason": "ExitCode", "message": str(code)}]
    return {
        "metadata": {},
        "status": "Failure",
        "message": f"command terminated with exit code {code}",
        "reason": "NonZeroExitCode",
        "details": {"causes": causes},
    }


def all_ready(cluster: Cluster) -> bool:
    """Whether every replica runs and is reported as Ready."""
    return all(name in cluster.pods and is_ready(cluster.pods[name].pod) for name in REPLICAS)
