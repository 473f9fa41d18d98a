"""A credential plugin runs only if kubectl's preferences allow that."""

import json

import pytest
import yaml

from replace_etcd.kubernetes.client.configuration import ConfigException
from replace_etcd.kubernetes.client.exec_plugin import credential_from_plugin
from replace_etcd.kubernetes.client.kubeconfig import KubeconfigEntry

VERSION = "client.authentication.k8s.io/v1"


@pytest.fixture
def home(tmp_path, monkeypatch):
    """A home whose plugin `login` is on PATH, and leaves the file `ran`."""
    answer = json.dumps({"apiVersion": VERSION, "status": {"token": "t"}})
    (tmp_path / ".kube").mkdir()
    (tmp_path / "login").write_text(f"#!/bin/sh\n: >{tmp_path}/ran\necho '{answer}'\n")
    (tmp_path / "login").chmod(0o755)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    for name in ("KUBERC", "KUBECTL_KUBERC"):
        monkeypatch.delenv(name, raising=False)
    return tmp_path


def prefer(file, policy, allowlist=None):
    fields = {"credentialPluginPolicy": policy, "credentialPluginAllowlist": allowlist}
    preference = {"apiVersion": "kubectl.config.k8s.io/v1beta1", "kind": "Preference", **fields}
    file.write_text(yaml.safe_dump_all([{"kind": "Other"}, preference]))


async def refusal(home):
    user = KubeconfigEntry(
        name="ann", file=home / "config", values={"exec": {"command": "login", "apiVersion": VERSION}}
    )
    try:
        await credential_from_plugin(user, user)
    except ConfigException as error:
        assert not (home / "ran").exists()
        return str(error)
    assert (home / "ran").exists()
    return ""


@pytest.mark.parametrize(
    ("policy", "allowlist", "words"),
    [
        ("DenyAll", None, "forbidden by the credentialPluginPolicy DenyAll"),
        ("Allowlist", [{"command": "other"}, {"command": "/elsewhere/login"}, {}, 7], "forbidden"),
        ("Allowlist", None, "give a list"),
        ("Allowlist", "login", "give a list"),
        ("AllowAll", [{"command": "login"}], "give a list"),
        ("denyall", None, "set it to AllowAll"),
    ],
)
async def test_forbidden_plugin_does_not_run(home, policy, allowlist, words):
    prefer(home / ".kube/kuberc", policy, allowlist)
    assert words in await refusal(home)


@pytest.mark.parametrize("field", ["name", "command"])
@pytest.mark.parametrize("by_path", [False, True])
async def test_listed_plugin_runs(home, field, by_path):
    prefer(home / ".kube/kuberc", "Allowlist", [{field: str(home / "login") if by_path else "login"}])
    assert await refusal(home) == ""


@pytest.mark.parametrize(("name", "value"), [("KUBERC", "off"), ("KUBECTL_KUBERC", "false")])
async def test_preferences_can_be_turned_off(home, monkeypatch, name, value):
    prefer(home / ".kube/kuberc", "DenyAll")
    monkeypatch.setenv(name, value)
    assert await refusal(home) == ""


async def test_named_file_has_to_be_readable_and_the_default_need_not_exist(home, monkeypatch):
    monkeypatch.setenv("KUBERC", str(home / "mine"))
    assert "cannot be read" in await refusal(home)
    (home / "mine").write_text("{")
    assert "cannot be read" in await refusal(home)
    prefer(home / "mine", "DenyAll")
    assert "forbidden" in await refusal(home)
    monkeypatch.delenv("KUBERC")
    assert await refusal(home) == ""
