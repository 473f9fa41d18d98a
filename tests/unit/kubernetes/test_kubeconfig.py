"""Kubeconfig files are merged as by kubectl, and each error is explained in one sentence."""

import os
from pathlib import Path
from typing import Any

import pytest
import yaml

from replace_etcd.kubernetes.client.admin_cluster import ConfigException
from replace_etcd.kubernetes.client.kubeconfig import read_kubeconfig


def section(kind: str, **entries: Any) -> list[dict[str, Any]]:
    return [{"name": name, kind: values} for name, values in entries.items()]


def written(file: Path, current: str = "", **content: Any) -> Path:
    file.parent.mkdir(exist_ok=True)
    file.write_text(yaml.safe_dump({"current-context": current, **content}))
    return file


def joined(*files: Path) -> str:
    return os.pathsep.join(map(str, files))


def test_the_first_file_that_defines_an_entry_wins(tmp_path: Path) -> None:
    first = written(
        tmp_path / "first",
        users=section("user", ops={"token": "one"}),
        contexts=None,
        clusters=section("cluster", admin={"server": "https://one"}),
    )
    second = written(
        tmp_path / "second",
        "prod",
        users=section("user", ops={"token": "two", "as": "somebody"}, dev={"token": "three"}),
        contexts=section("context", prod={"cluster": "admin", "user": "ops"}),
    )
    third = written(tmp_path / "third", "other")
    merged = read_kubeconfig(joined(first, tmp_path / "missing", second, third, first))
    assert merged.current == "prod"
    assert merged.users["ops"].values == {"token": "one"}
    assert merged.users["dev"].text("token") == "three"
    assert merged.cluster_of(merged.context(None)).text("server") == "https://one"


def test_a_path_is_relative_to_its_own_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    written(tmp_path / "there" / "config", users=section("user", ops={"tokenFile": "secret/token"}))
    monkeypatch.chdir(tmp_path)
    assert read_kubeconfig("there/config").users["ops"].path("tokenFile") == tmp_path / "there/secret/token"


def test_each_kubeconfig_error_is_explained(tmp_path: Path) -> None:
    contexts = section("context", a={"cluster": "gone"}, b={})
    file = written(tmp_path / "config", contexts=contexts)
    found = read_kubeconfig(str(file))
    wrong_yaml, wrong_content = tmp_path / "yaml", tmp_path / "content"
    wrong_yaml.write_text("clusters: [")
    wrong_content.write_text("users: [{name: ann, user: token}]")
    for sentence, call in {
        "has no current context: set --context or REPLACE_ETCD_CONTEXT to one of these: a, b": lambda: (
            found.context(None)
        ),
        "has no context c: set --context or REPLACE_ETCD_CONTEXT to one of these: a, b": lambda: (
            found.context("c")
        ),
        "has no contexts: name another file": lambda: read_kubeconfig(os.devnull).context(None),
        "names the cluster 'gone', which no file of": lambda: found.cluster_of(found.context("a")),
        "names no file that exists": lambda: read_kubeconfig(str(tmp_path / "missing")),
        "yaml is not valid YAML": lambda: read_kubeconfig(str(wrong_yaml)),
        "content is not a kubeconfig": lambda: read_kubeconfig(str(wrong_content)),
    }.items():
        with pytest.raises(ConfigException, match=sentence):
            call()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_kubeconfig_is_read_in_the_encodings_that_kubectl_reads(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "config"
    file.write_bytes("current-context: zürich\r\n".encode(encoding))
    assert read_kubeconfig(str(file)).current == "zürich"


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16-le", "utf-32"])
def test_kubeconfig_in_another_encoding_is_refused_with_the_cause(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "config"
    file.write_bytes("current-context: zürich\n".encode(encoding))
    with pytest.raises(ConfigException, match="save the file as UTF-8"):
        read_kubeconfig(str(file))
