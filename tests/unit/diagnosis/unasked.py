"""The outcomes of a request at a member that runs, and that we cannot ask."""

from replace_etcd.etcd.etcdctl import CommandOutcome
from replace_etcd.models.errors import CommandFailed, ConnectionLost
from tests.unit.diagnosis import examples as ex


def failure(said):
    return CommandOutcome(error=CommandFailed("etcdctl", 1, f"context deadline exceeded: {said}"))


# The words of etcdctl 3.5 and 3.7, at a member that serves.
CLOSED_PORT = failure("transport: Error while dialing: dial tcp 127.0.0.1:2999: connect: connection refused")
TURNED_AWAY = {
    "closed port": CLOSED_PORT,
    "metrics port": failure("error reading server preface: http2: frame too large"),
    "no TLS": failure("error reading server preface: EOF"),
    "needless TLS": failure("transport: authentication handshake failed: EOF"),
    "certificate": failure("write tcp 127.0.0.1:49764->127.0.0.1:2379: write: broken pipe"),
}
FAILURES = TURNED_AWAY | {
    "refused exec": ex.REFUSED_EXEC,
    "lost exec": CommandOutcome(error=ConnectionLost("the connection was closed")),
    "timeout": ex.NO_ANSWER,
}
CAMPAIGNS = ex.line("info", "a0 is starting a new election at term 2")
