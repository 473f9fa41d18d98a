"""Records the logs of real etcd members in failure scenarios.

Usage: `python -m tests.unit.diagnosis.capture_etcd_logs DIR...`.

Each DIR holds etcd and etcdctl; name the newest first. The script needs root: it enters its own network and mount
namespaces, so that it can fill and remount volumes, and so that no packet leaves.
The logs go to `etcd_logs.json.xz`.
"""

import base64
import datetime
import fcntl
import http.client
import itertools
import json
import lzma
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import trustme

LOGS = Path(__file__).parent / "etcd_logs.json.xz"
ROOT = Path("/mnt")
KEPT_LINES = 300  # for a running member; the log of a member that has exited is kept whole
UNPRIVILEGED = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
UNREACHABLE = r"prober detected|health check for peer|failed to publish|publish error"
SERVING = r"ready to serve client requests"
MISLEADING_KEY = (
    "walpb: crc mismatch\npanic: tocommit(9) is out of range [lastIndex(0)] has already been bootstrapped"
)
NETWORKS = itertools.count(1)


def run(*words):
    subprocess.run([*map(str, words)], check=True, capture_output=True)


def overwrite(file, offset, data):
    with file.open("r+b") as opened:
        opened.seek(offset)
        opened.write(data)


def noise(size):
    return random.Random(size).randbytes(size)  # noqa: S311


class Member:
    """One member, with its own loopback address and its own small volume."""

    def __init__(self, release, name, host, cluster, scheme="http"):
        self.release, self.host = release, host
        self.volume = ROOT / host
        self.volume.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", self.volume)
        self.data = self.volume / "data"
        self.database = self.data / "member/snap/db"
        self.log = ROOT / f"{host}.log"
        self.process = None
        self.flags = {
            "name": name,
            "data-dir": self.data,
            "listen-client-urls": f"http://{host}:2379",
            "advertise-client-urls": f"http://{host}:2379",
            "listen-peer-urls": f"{scheme}://{host}:2380",
            "initial-advertise-peer-urls": f"{scheme}://{host}:2380",
            "initial-cluster": cluster,
            "snapshot-count": 20,
            **release.flags,
        }

    def files(self, pattern):
        return sorted(self.data.glob(f"member/{pattern}"))

    @property
    def wal(self):
        return self.files("wal/*.wal")[-1]

    def start(self, *words, prefix=(), env=None, **flags):
        flags = self.flags | {name.replace("_", "-"): value for name, value in flags.items()}
        options = [f"--{name}={value}" for name, value in flags.items() if value is not None]
        with self.log.open("wb") as log:
            command = [*prefix, self.release.programs / "etcd", *options, *words]
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | (env or {}))
        return self

    def wait(self, until, seconds=45):
        deadline = time.monotonic() + seconds
        while self.process.poll() is None and time.monotonic() < deadline:
            if until and re.search(until, self.log.read_text(errors="replace")):
                break
            time.sleep(0.2)
        return self

    def record(self, scenario, until=UNREACHABLE, seconds=45):
        """Record the log when etcd has ended, or has logged `until`."""
        self.wait(until, seconds)
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(1)
        exit_code = self.process.poll()
        # Stack frames name the directories in which the binary was built.
        text = re.sub(
            r"(\t|\\t)/[^\s\\]*/(?=[^\s\\/]+/[^\s\\/]+:\d)", r"\1", self.log.read_text(errors="replace")
        )
        lines = text.splitlines()
        log = "\n".join(lines[-KEPT_LINES:] if exit_code is None else lines) + "\n"
        print(self.release.version, scenario, exit_code, flush=True)  # noqa: T201
        self.release.logs[scenario] = {"exit_code": exit_code, "log": log}
        return self

    def stop(self, how=signal.SIGKILL):
        if self.process:
            self.process.send_signal(how)
            self.process.wait()
        return self

    def etcdctl(self, *words, check=True):
        command = [self.release.programs / "etcdctl", f"--endpoints=http://{self.host}:2379", *words]
        for _ in range(30):
            answer = subprocess.run(command, capture_output=True, text=True, check=False)
            if answer.returncode == 0 or not check:
                return answer.stdout
            time.sleep(0.5)
        raise RuntimeError(answer.stderr)

    def put(self, key, value):
        """Write a key through the HTTP gateway, which starts no process; return whether etcd accepted it."""
        body = {
            "key": base64.b64encode(key.encode()).decode(),
            "value": base64.b64encode(value.encode()).decode(),
        }
        with closing(http.client.HTTPConnection(self.host, 2379, timeout=10)) as connection:
            try:
                connection.request("POST", "/v3/kv/put", json.dumps(body))
                return connection.getresponse().status == 200
            except OSError:
                return False

    def fill_volume(self):
        """Shrink the volume to its content. That fails while a running etcd allocates its next log file."""
        while shutil.disk_usage(self.volume).free:
            with suppress(subprocess.CalledProcessError):
                run("mount", "-o", f"remount,size={shutil.disk_usage(self.volume).used}", self.volume)

    def restore(self, source):
        shutil.rmtree(self.data, ignore_errors=True)
        run("cp", "-a", "--sparse=always", source, self.data)
        return self

    def tls(self, authority, trusted, **validity):
        certificate = authority.issue_cert(self.host, "127.0.0.1", **validity)
        certificate.cert_chain_pems[0].write_to_path(self.volume / "tls.crt")
        certificate.private_key_pem.write_to_path(self.volume / "tls.key")
        trusted.cert_pem.write_to_path(self.volume / "ca.crt")
        self.flags |= {
            "peer-cert-file": self.volume / "tls.crt",
            "peer-key-file": self.volume / "tls.key",
            "peer-trusted-ca-file": self.volume / "ca.crt",
            "peer-client-cert-auth": "true",
        }
        return self

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
        run("umount", "--lazy", self.volume)


class Release:
    """The scenarios, for one release of etcd and one logger."""

    def __init__(self, version, flags):
        self.flags = flags
        self.version = version
        self.programs = ROOT / version
        self.logs = {}
        self.intact = ROOT / f"intact-{version}-{len(flags)}"

    def cluster(self, stack, size=3, scheme="http"):
        network = next(NETWORKS)
        hosts = {f"etcd-{n}": f"127.{network // 250}.{network % 250}.{n + 2}" for n in range(size)}
        cluster = ",".join(f"{name}={scheme}://{host}:2380" for name, host in hosts.items())
        return [stack.enter_context(Member(self, *member, cluster, scheme)) for member in hosts.items()]

    def running_cluster(self, stack):
        """Two members that have elected a leader, and a follower."""
        first, second, third = self.cluster(stack)
        first.start(), second.start()
        first.wait(SERVING), third.start().wait(SERVING)
        # Downgrades are refused only after the members have agreed on the version of the cluster.
        third.wait(rf"(?s)enabled capabilities for version.{{1,25}}{self.version[:3]}")
        for number in range(45):
            assert any(first.put(f"key-{number}", "x" * 3000) for _ in range(5))
        return first, second, third

    def with_peers(self):
        with ExitStack() as stack:
            first, second, third = self.running_cluster(stack)
            first.etcdctl("put", "--ignore-value", MISLEADING_KEY, check=False)
            third.record("healthy", SERVING).stop(signal.SIGTERM).record("healthy, terminated")
            run("cp", "-a", "--sparse=always", third.data, self.intact)
            first.record("healthy, one peer is down")
            third.start().record("healthy, restarted", SERVING).stop()
            unreadable = deny_access(third, third.wal.parent)
            third.start(**unreadable).record("permission on the log's directory, with peers", None, 15).stop()
            shutil.rmtree(third.data)
            third.start().record("wiped, state new", None, 15).stop()
            shutil.rmtree(third.data)
            third.start(initial_cluster_state="existing").record("wiped, state existing", None, 15).stop()
            third.restore(self.intact).start().record("restored from an old copy", None, 15).stop()
            shutil.rmtree(third.data)
            own = f"etcd-2=http://{third.host}:2380"
            third.start(initial_cluster=own).record("other cluster", "(?i)cluster ID mismatch", 15)
            second.record("healthy, a peer is of another cluster", "(?i)cluster ID mismatch", 15)
            third.stop()
            listed = first.etcdctl("member", "list").splitlines()
            first.etcdctl("member", "remove", next(line for line in listed if "etcd-2" in line).split(",")[0])
            third.restore(self.intact).start().record("removed", None, 20).stop()
            first.record("healthy, removed a peer", SERVING)
            shutil.rmtree(third.data)
            third.start(initial_cluster_state="existing").record("removed and wiped").stop()

    def with_different_data(self):
        with ExitStack() as stack:
            first, _, third = self.running_cluster(stack)
            third.stop(signal.SIGTERM)
            third.database.write_bytes(third.database.read_bytes().replace(b"xxxxxxxx", b"xxxxxxxy"))
            check = "--experimental-initial-corrupt-check"
            if self.version >= "3.6":
                check = "--feature-gates=InitialCorruptCheck=true"
            third.start(check).record("data differs", SERVING).stop()
            third.start().wait(SERVING)
            first.stop(signal.SIGTERM).start(check).record("data of a peer differs", SERVING).stop()
            first.start().wait(SERVING)
            listed = first.etcdctl("member", "list").splitlines()
            first.etcdctl("member", "remove", next(line for line in listed if "etcd-2" in line).split(",")[0])
            third.record("removed while running", None, 20)

    def with_certificates(self):
        authority = trustme.CA()
        past = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
        with ExitStack() as stack:
            first, second, third = self.cluster(stack, scheme="https")
            for member in (first, second, third):
                member.tls(authority, authority).start()
            third.wait(SERVING).stop(signal.SIGTERM)
            third.tls(authority, authority, not_after=past).start().record("certificate expired").stop()
            first.record("healthy, a peer's certificate expired", SERVING)
            third.tls(authority, trustme.CA()).start().record("certificate of another authority").stop()
            shutil.rmtree(third.data)
            third.start(initial_cluster_state="existing").record("certificate rejected while joining").stop()
            third.start(peer_key_file=first.volume / "tls.key").record("certificate with another key").stop()
            third.start(peer_cert_file="/mnt/absent.crt").record("certificate missing").stop()
            third.start(peer_trusted_ca_file="/mnt/absent.crt").record("certificate authority missing").stop()
            third.start(**deny_access(third, third.volume / "tls.key")).record(
                "certificate unreadable"
            ).stop()
            (third.volume / "tls.crt").write_text("")
            third.start().record("certificate empty").stop()
            third.start(peer_cert_file=None, peer_key_file=None).record("certificate not configured").stop()

    def while_running(self):
        with ExitStack() as stack:
            (member,) = self.cluster(stack, 1)
            member.start().wait(SERVING).fill_volume()
            for number in range(200):
                if not member.put(f"key-{number}", "x" * 500_000):
                    break
            member.record("volume fills up", None, 15)
        with ExitStack() as stack:
            (member,) = self.cluster(stack, 1)
            member.start().wait(SERVING).put("key", "value")
            os.truncate(member.database, 0)
            member.put("key", "value")
            member.record("database truncated while running", None, 10)
        with ExitStack() as stack:
            (member,) = self.cluster(stack, 1)
            member.start().wait(SERVING).stop(signal.SIGQUIT).record("healthy, SIGQUIT")

    def alone(self, scenario, provoke):
        """Start a member on a copy of intact data, after `provoke`, which may return arguments for the start."""
        with ExitStack() as stack:
            member = self.cluster(stack)[2].restore(self.intact)
            start = provoke(member, stack)
            start = start if isinstance(start, dict) else {}
            until, seconds = start.pop("until", UNREACHABLE), start.pop("seconds", 45)
            member.start(*start.pop("words", ()), **start).record(scenario, until, seconds)

    def capture(self, newest):
        with ThreadPoolExecutor(6) as pool:
            others = (self.with_different_data, self.with_certificates, self.while_running)
            jobs = [pool.submit(scenarios) for scenarios in others]
            self.with_peers()
            # The scenarios that wait for one of etcd's long time-outs go first.
            scenarios = sorted(ALONE.items(), key=lambda item: not item[0].startswith(("name", "locked")))
            jobs += [pool.submit(self.alone, *scenario) for scenario in scenarios]
            for job in jobs:
                job.result()
        assert newest.intact.exists(), "name the newest etcd first"
        self.alone("data of the newest release", lambda member, _: member.restore(newest.intact))


def fresh(member, **start):
    shutil.rmtree(member.data)
    return start


def lock(file, stack):
    opened = stack.enter_context(file.open("r+b"))
    (fcntl.flock if file.name == "db" else fcntl.lockf)(opened, fcntl.LOCK_EX)
    return {"until": "another etcd process|db file is flocked"}


def deny_access(member, *files):
    """Make the files accessible only to root, and return the arguments that start etcd as an unprivileged user."""
    run("chown", "-R", "65534", member.volume)
    run("chown", "0", *files)
    run("chmod", "go=", *files)
    return {"prefix": UNPRIVILEGED}


def tear_last_write(member):
    os.truncate(member.wal, len(member.wal.read_bytes()[:1_000_000].rstrip(b"\0")) - 10)


def purge_log(member):
    """Name the log as if its first file had been purged, so that etcd cannot start without a snapshot."""
    member.wal.rename(member.wal.with_name(f"{1:016x}-{16:016x}.wal"))
    return member.files("snap/*.snap")


def configuration_file(member, text):
    (member.volume / "etcd.yaml").write_text(text)
    return {"config_file": member.volume / "etcd.yaml"}


ALONE = {
    "peers unreachable": lambda *_: None,
    "peers unreachable while joining": lambda m, _: fresh(m, initial_cluster_state="existing"),
    "log torn and repaired": lambda m, _: tear_last_write(m),
    "log overwritten": lambda m, _: overwrite(m.wal, 200, b"\xff" * 4096),
    "log overwritten at the start": lambda m, _: overwrite(m.wal, 0, noise(4096)),
    "log with one changed byte": lambda m, _: overwrite(m.wal, m.wal.read_bytes().index(b"x" * 99) + 9, b"y"),
    "log zeroed": lambda m, _: overwrite(m.wal, 0, bytes(1_000_000)),
    "log emptied": lambda m, _: os.truncate(m.wal, 0),
    "log truncated": lambda m, _: os.truncate(m.wal, 20_000),
    "log renamed": lambda m, _: m.wal.rename(m.wal.with_name(f"{5:016x}-{4096:016x}.wal")),
    "database overwritten at the start": lambda m, _: overwrite(m.database, 0, noise(16384)),
    "database overwritten": lambda m, _: overwrite(m.database, 8192, noise(m.database.stat().st_size - 8192)),
    "database zeroed": lambda m, _: overwrite(m.database, 8192, bytes(m.database.stat().st_size - 8192)),
    "database truncated": lambda m, _: os.truncate(m.database, 20480),
    "database truncated to one page": lambda m, _: os.truncate(m.database, 4096),
    "database emptied": lambda m, _: os.truncate(m.database, 0),
    "database deleted": lambda m, _: m.database.unlink(),
    "snapshots overwritten": lambda m, _: [overwrite(file, 20, noise(99)) for file in m.files("snap/*.snap")],
    "snapshots deleted": lambda m, _: [file.unlink() for file in m.files("snap/*.snap")],
    "snapshots overwritten, log purged": lambda m, _: [overwrite(f, 20, b"damage") for f in purge_log(m)],
    "permission on the snapshot files, log purged": lambda m, _: deny_access(m, *purge_log(m)),
    "flag unknown": lambda *_: {"no_such_flag": 1},
    "flag with a bad value": lambda *_: {"heartbeat_interval": "soon"},
    "flag with a bad URL": lambda *_: {"listen_peer_urls": "etcd-2:2380"},
    "flag with a bad log level": lambda *_: {"log_level": "loud"},
    "flag with a bad retention": lambda *_: {"auto_compaction_retention": "often"},
    "flag with a bad cipher": lambda *_: {"cipher_suites": "NONE"},
    "flag without dashes": lambda *_: {"words": ["name"]},
    "flags contradict": lambda *_: {"heartbeat_interval": 900},
    "flag omits the member": lambda m, _: fresh(m, name="other"),
    "flag advertises another URL": lambda m, _: fresh(m, initial_advertise_peer_urls="http://127.0.0.1:1"),
    "variable conflicts": lambda *_: {"env": {"ETCD_NAME": "other"}},
    "variable with a bad value": lambda *_: {"env": {"ETCD_QUOTA_BACKEND_BYTES": "8Gi"}},
    "configuration file missing": lambda *_: {"config_file": "/mnt/absent.yaml"},
    "configuration file malformed": lambda m, _: configuration_file(m, "name: [\n"),
    "permission on the directory": lambda m, _: deny_access(m, m.data),
    "permission on the database": lambda m, _: deny_access(m, m.database),
    "permission on the log": lambda m, _: deny_access(m, m.wal),
    "permission on the snapshots": lambda m, _: deny_access(m, m.database.parent),
    "permission on the log's directory": lambda m, _: deny_access(m, m.wal.parent),
    "permission on the snapshot files": lambda m, _: deny_access(m, *m.files("snap/*.snap")),
    "read-only volume": lambda m, _: run("mount", "-o", "remount,ro", m.volume),
    "volume full": lambda m, _: m.fill_volume(),
    "volume full, log torn": lambda m, _: tear_last_write(m) or m.fill_volume(),
    "volume too small": lambda m, _: fresh(m) or run("mount", "-o", "remount,size=8m", m.volume),
    "locked database": lambda m, stack: lock(m.database, stack),
    "locked log": lambda m, stack: lock(m.wal, stack),
    "address in use": lambda m, stack: stack.enter_context(socket.create_server((m.host, 2380))),
    "address of another host": lambda *_: {"listen_client_urls": "http://192.0.2.1:2379"},
    "name of the member unresolvable": lambda m, _: fresh(
        m,
        initial_advertise_peer_urls="http://etcd-2.etcd.invalid:2380",
        initial_cluster="etcd-2=http://etcd-2.other.invalid:2380",
    ),
    "names of the peers unresolvable": lambda m, _: fresh(
        m, initial_cluster=f"etcd-0=http://etcd-0.etcd.invalid:2380,etcd-2=http://{m.host}:2380"
    ),
    "names unresolvable while joining": lambda m, _: fresh(
        m,
        initial_cluster=f"etcd-0=http://etcd-0.etcd.invalid:2380,etcd-2=http://{m.host}:2380",
        initial_cluster_state="existing",
    ),
    "too few file descriptors": lambda *_: {"prefix": ("prlimit", "--nofile=12")},
    "too little memory": lambda *_: {"prefix": ("prlimit", "--data=60000000")},
    "too little address space": lambda *_: {"prefix": ("prlimit", "--as=5000000000")},
    "console format, read-only volume": lambda m, _: (
        run("mount", "-o", "remount,ro", m.volume) or {"log_format": "console"}
    ),
    "console format, database deleted": lambda m, _: m.database.unlink() or {"log_format": "console"},
}


def deny_every_name():
    """Answer each DNS query in the namespace with NXDOMAIN."""
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 53))
        while True:
            query, client = server.recvfrom(512)
            server.sendto(query[:2] + b"\x81\x83" + query[4:], client)


def main(folders):
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "tmpfs", "tmpfs", ROOT)
    for name, text in (("nsswitch.conf", "hosts: files dns\n"), ("resolv.conf", "nameserver 127.0.0.1\n")):
        (ROOT / name).write_text(text)
        run("mount", "--bind", ROOT / name, f"/etc/{name}")
    threading.Thread(target=deny_every_name, daemon=True).start()
    releases = {}
    for folder in folders:
        answer = subprocess.run([folder / "etcd", "--version"], capture_output=True, text=True, check=True)
        version = answer.stdout.split()[2]
        (ROOT / version).mkdir()
        run("mount", "--bind", folder, ROOT / version)
        releases[version] = Release(version, {})
        if version.startswith("3.4."):
            releases[f"{version} with zap"] = Release(version, {"logger": "zap"})
    newest = releases[max(releases)]
    logs = json.loads(lzma.decompress(LOGS.read_bytes())) if LOGS.exists() else {}
    with ThreadPoolExecutor(2) as pool:
        jobs = {name: pool.submit(release.capture, newest) for name, release in releases.items()}
        for name, job in jobs.items():
            if error := job.exception():
                traceback.print_exception(error)
            logs[name] = releases[name].logs
            LOGS.write_bytes(lzma.compress(json.dumps(logs, sort_keys=True).encode()))
    return any(job.exception() for job in jobs.values())


if __name__ == "__main__":
    if sys.argv[1] == "--inside":
        sys.exit(main([Path(argument).resolve() for argument in sys.argv[2:]]))
    else:
        inside = [sys.executable, __file__, "--inside", *sys.argv[1:]]
        sys.exit(subprocess.run(["unshare", "--net", "--mount", *inside], check=False).returncode)
