"""The name under which the audit records the worker, also where the API server offers no SelfSubjectReview."""

import base64
import json
from types import SimpleNamespace

import pytest
import trustme

from replace_etcd.kubernetes.client.credentials import Credential, bearer
from replace_etcd.kubernetes.client.own_user import UNKNOWN, OwnUser
from replace_etcd.models.errors import ClusterError, Unreachable

NOT_FOUND = ClusterError(404, "NotFound", "")
TOKEN = f"a.{base64.urlsafe_b64encode(json.dumps({'sub': 'system:serviceaccount:a:b'}).encode()).decode()}.c"
CERTIFICATE = (
    trustme.CA()
    .issue_cert("ann@localhost", common_name="ann")
    .private_key_and_cert_chain_pem.bytes()
    .decode()
)


class Server:
    def __init__(self, credential, *answers):
        self.credential, self.answers = credential, list(answers)
        self.user = OwnUser(SimpleNamespace(prepare=self.prepare), self)

    async def prepare(self):
        return self.credential

    async def request(self, *_, body):
        if isinstance(answer := self.answers.pop(0), Exception):
            raise answer
        return {"status": {"userInfo": {"username": answer}}}


@pytest.mark.parametrize(
    ("credential", "name"),
    [
        (Credential(bearer(TOKEN)), "system:serviceaccount:a:b (the subject of its token)"),
        (Credential(certificate=CERTIFICATE), "ann (the name in its client certificate)"),
        (Credential((*bearer(TOKEN), ("Impersonate-User", "bob"))), "bob"),
        (Credential(bearer("opaque")), UNKNOWN),
    ],
    ids=["token", "certificate", "impersonation", "opaque"],
)
async def test_credential_names_the_user_before_kubernetes_1_27(credential, name):
    assert await Server(credential, NOT_FOUND, NOT_FOUND).user.name() == name


async def test_api_server_is_asked_again_only_after_a_failure_or_for_another_credential():
    server = Server(Credential(bearer("one")), Unreachable("down"), NOT_FOUND, "ann", "bob")
    assert [await server.user.name() for _ in range(3)] == [UNKNOWN, "ann", "ann"]
    server.credential = Credential(bearer("two"))
    assert await server.user.name() == "bob"
