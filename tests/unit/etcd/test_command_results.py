"""Classifying errors by whether the request reached the member. The texts are from real etcdctl and API servers."""

import json

import pytest

from replace_etcd.diagnosis.advice.outside_template import FIX_ACCESS, remedy_to_ask
from replace_etcd.etcd.client import output_of
from replace_etcd.etcd.etcdctl import OutcomeKind, error_message, kind_of
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.models.errors import (
    CommandFailed,
    ConnectionLost,
    Forbidden,
    NotStarted,
    ReplacementError,
    Unreachable,
)

FAILED, NOT_REACHABLE, UNKNOWN = OutcomeKind.FAILED, OutcomeKind.NOT_REACHABLE, OutcomeKind.UNKNOWN
TIMED_OUT = "Failed to get the status of endpoint https://127.0.0.1:2379 (context deadline exceeded)"


def printed(reason, last=TIMED_OUT):
    """The output of etcdctl 3.5 and 3.6: the cause in a JSON log line, followed by the timeout."""
    error = f'rpc error: code = DeadlineExceeded desc = latest balancer error: connection error: desc = "{reason}"'
    entry = {"level": "warn", "msg": "retrying of unary invoker failed", "attempt": 0, "error": error}
    return f"{json.dumps(entry)}\n{last}\n"


SHADOWED = json.dumps(
    {
        "level": "fatal",
        "msg": "conflicting environment variable is shadowed by corresponding command-line flag",
        "environment-variable": "ETCDCTL_CERT",
        "stacktrace": "go.etcd.io/etcd\n" * 100,
    }
)
NAMES = "x509: certificate is valid for kube-etcd-0, not 127.0.0.1"


@pytest.mark.parametrize(
    ("output", "kind", "message", "remedy"),
    [
        (
            printed("transport: dial tcp 127.0.0.1:2379: connect: connection refused"),
            NOT_REACHABLE,
            "refused",
            "",
        ),
        ("context deadline exceeded", NOT_REACHABLE, "context deadline exceeded", ""),
        (printed(f"transport: authentication handshake failed: {NAMES}"), FAILED, NAMES, "CLIENT_ENDPOINT"),
        (
            printed("transport: dial tcp: lookup etcd: no such host"),
            FAILED,
            "no such host",
            "CLIENT_ENDPOINT",
        ),
        (
            "Error: open /c/etcd.crt: no such file or directory",
            FAILED,
            "open /c/etcd.crt",
            "CERTIFICATE_FILE",
        ),
        (SHADOWED, FAILED, "command-line flag: ETCDCTL_CERT", FIX_ACCESS),
    ],
)
def test_client_error_is_distinguished_from_an_unresponsive_member(output, kind, message, remedy):
    with pytest.raises(CommandFailed) as caught:
        output_of("etcdctl endpoint status", CommandResult("", output, 1))
    assert kind_of(caught.value) is kind
    assert message in str(caught.value)
    assert "stacktrace" not in str(caught.value)
    assert str(remedy) in str(remedy_to_ask([str(caught.value)]))


RIGHT = 'pods "kube-etcd-0" is forbidden: User "worker" cannot get resource "pods/exec" in API group ""'


@pytest.mark.parametrize(
    ("error", "kind", "remedy"),
    [
        (NotStarted(f"exec was refused with 403: {RIGHT}"), FAILED, "grant get and create on pods/exec"),
        (
            NotStarted('exec was refused with 400: admission webhook "x" denied the request'),
            FAILED,
            "allow exec",
        ),
        (NotStarted("exec was refused with 403: <html>Proxy</html>"), FAILED, "WebSockets"),
        (Forbidden(403, "Forbidden", RIGHT), FAILED, "grant get and create on pods/exec"),
        (ConnectionLost('(exec was refused with 500: container not found ("etcd"))'), NOT_REACHABLE, ""),
        (ConnectionLost("Hostname mismatch, certificate is not valid for 'x'"), UNKNOWN, "tls-server-name"),
        (Unreachable("GET /api: no answer"), UNKNOWN, FIX_ACCESS),
    ],
)
def test_exec_errors_are_classified_and_have_a_remedy(
    error: ReplacementError, kind: OutcomeKind, remedy: str
) -> None:
    assert kind_of(error) is kind
    assert str(remedy) in str(remedy_to_ask([str(error)]))


@pytest.mark.parametrize(
    ("refusal", "action"),
    [
        ("429: Too many requests", "wait until the API server"),
        ("500: etcdserver: request timed out", "wait until the API server"),
        ("503: error dialing backend: No agent available", "check the kubelet"),
        ('500: Internal error occurred: failed calling webhook "a.example"', "admission webhook"),
    ],
)
def test_server_error_of_an_exec_is_not_blamed_on_a_proxy(refusal: str, action: str) -> None:
    assert action in remedy_to_ask([f"exec was refused with {refusal}"]).action


def test_plain_error_message_is_kept():
    assert error_message("  Error: etcdserver: permission denied\n") == "Error: etcdserver: permission denied"


@pytest.mark.parametrize("address", ["10.77.0.11", "[fd00::11]", "node-1"])
def test_kubelet_that_does_not_answer_is_named_and_no_proxy(address: str) -> None:
    said = f"exec was refused with 500: error dialing backend: dial tcp {address}:10250: connect: connection refused"
    assert remedy_to_ask([said]).action == f"check the kubelet of the node at {address}"


def test_certificate_that_may_name_no_host_has_a_remedy_without_a_setting():
    said = "x509: cannot validate certificate for 127.0.0.1 because it doesn't contain any IP SANs"
    assert "issue it again with the pods' names" in str(remedy_to_ask([said]))
