"""The expiry check of certificates, and the choice of the files that it reads."""

from datetime import UTC, datetime, timedelta
from typing import Any, cast

import pytest
import trustme

from replace_etcd.diagnosis.observation.files import certificate_files
from replace_etcd.kubernetes.cluster import AdminCluster, CommandResult
from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.replacement.preflight.certificates import check_in_utility_pod
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.certificates import Certificate, parse_certificates, time_left
from replace_etcd.settings import Settings
from tests.support.etcd.scripted_etcd import certificate
from tests.support.scripted.script import TARGET

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def test_every_certificate_of_a_file_is_read() -> None:
    authority = trustme.CA()
    end = datetime(2031, 5, 6, 7, 8, 9, tzinfo=UTC)
    leaf = authority.issue_cert("kube-etcd-0", common_name="root", not_after=end)
    pem = leaf.cert_chain_pems[0].bytes() + authority.cert_pem.bytes()
    first, second = parse_certificates(pem.decode())
    assert first == Certificate(subject="root", not_after=end)
    assert second.subject.startswith("OU=")


def test_a_file_without_a_certificate_is_refused() -> None:
    with pytest.raises(ValueError, match="PEM"):
        parse_certificates("-----BEGIN RSA PRIVATE KEY-----")


@pytest.mark.parametrize(
    ("left", "said"),
    [
        (timedelta(days=3, hours=5), "valid for 3 days"),
        (timedelta(hours=5, minutes=59), "valid for 5 h"),
        (timedelta(0), "expired 2026-01-01 00:00 UTC"),
    ],
)
def test_remaining_validity_is_formatted(left: timedelta, said: str) -> None:
    assert time_left(Certificate(subject="", not_after=NOW + left), NOW) == said


def test_files_of_etcd_and_etcdctl_are_listed_without_duplicates() -> None:
    container = Container(
        {"args": ["--cert-file=/c/etcd.crt", "--peer-cert-file", "/peer/p.crt", "--key-file=/c/etcd.key"]}
    )
    access = documented_access(Settings(certificates_directory="/c"))
    assert certificate_files(container, access) == [
        "/c/etcd.crt",
        "/peer/p.crt",
        "/c/etcdCA.crt",
    ]


class UtilityPod:
    """A fake utility Pod in which `cat` prints the given output."""

    def __init__(self, stdout: str, stderr: str = "") -> None:
        self.answer = CommandResult(stdout, stderr, 1 if stderr else 0)

    async def execute(self, *_: Any, **__: Any) -> CommandResult:
        return self.answer

    def now(self) -> None:
        return None

    async def check(self) -> str:
        tools = Toolbox(cast(AdminCluster, self), Settings(), cast(Any, None), cast(Any, None))
        day = {"unread_certificates": ["/c/etcd.crt"], "certificates_needed_for": timedelta(days=1)}
        return await check_in_utility_pod(tools, TARGET.model_copy(update=day), "etcd-utility-1")


@pytest.mark.parametrize("days", [0.5, -1])
async def test_certificates_read_in_the_utility_pod_must_be_valid_long_enough(days: float) -> None:
    assert await UtilityPod(certificate(2)).check() == ""
    with pytest.raises(PreconditionFailed, match="or shorten limits"):
        await UtilityPod(certificate(days)).check()


async def test_certificates_that_even_the_utility_pod_cannot_read_are_named() -> None:
    refused = "cat: can't open '/c/etcd.crt': Permission denied"
    for output in ("", certificate(2)):
        assert refused in await UtilityPod(output, refused).check()
    assert "no certificate in /c/etcd.crt" in await UtilityPod("").check()
