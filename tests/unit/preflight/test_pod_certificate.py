"""The kubelet requests a `podCertificate` under the name of each pod, so that of the learner Pod has to be read."""

from unittest.mock import AsyncMock

import pytest

from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.shapes.certificate_volumes import secret_key_of
from replace_etcd.preflight.pods import likeness
from replace_etcd.preflight.trials.learner_pod import differences_from_own_pod
from tests.support.scripted.script import TARGET

FILE = "/tls/tls.crt"
SECRET = {"secret": {"name": "tls"}}
ISSUED = {
    "podCertificate": {"signerName": "a.example/b", "keyPath": "tls.key", "certificateChainPath": "tls.crt"}
}


def pod_with(*sources):
    etcd = {
        "name": TARGET.container,
        "command": ["etcd", f"--peer-cert-file={FILE}"],
        "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
    }
    volume = {"name": "tls", "projected": {"sources": [*sources]}}
    return Pod(
        {
            "metadata": {"name": "etcd-1-learner", "labels": {"controller-revision-hash": "1"}},
            "spec": {"containers": [etcd], "volumes": [volume]},
        }
    )


@pytest.mark.parametrize(
    ("sources", "differs"),
    [
        ([ISSUED], True),
        ([SECRET, ISSUED], True),
        ([{"ofALaterRelease": {}}], True),
        ([SECRET, {"clusterTrustBundle": {"path": "ca.crt"}}], False),
    ],
)
async def test_certificate_of_the_learner_pod_is_compared_unless_all_pods_share_it(
    monkeypatch, sources, differs
):
    monkeypatch.setattr(likeness, "names_in", lambda pem: [pem])
    tools, pod = AsyncMock(), pod_with(*sources)
    tools.cluster.execute.return_value = CommandResult("etcd-1-learner.etcd", "", 0)
    found = await differences_from_own_pod(tools, TARGET, pod, own=pod, admitted=pod, stopped=pod)
    assert any("is for etcd-1-learner.etcd" in each for each in found) is differs


@pytest.mark.parametrize(("sources", "is_of_secret"), [([SECRET], True), ([SECRET, ISSUED], False)])
def test_issued_file_is_not_looked_for_in_a_secret_beside_it(sources, is_of_secret):
    pod = pod_with(*sources)
    assert bool(secret_key_of(pod, pod.containers[0], FILE)) is is_of_secret
