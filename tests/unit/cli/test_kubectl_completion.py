"""The plugin completes through kubectl, and changes no shell's files."""

import os
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest
from typer.testing import CliRunner

from lab.binaries import control_plane_folder
from replace_etcd.cli.app import COMPLETER, PLUGIN, app, kubectl_app

SCRIPTS = Path(sys.executable).parent


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(SCRIPTS))
    for name in ("XDG_CONFIG_HOME", "ZDOTDIR"):
        monkeypatch.delenv(name, raising=False)
    return tmp_path


def files_in(home):
    return {str(file.relative_to(home)): file.read_bytes() for file in home.rglob("*") if file.is_file()}


def install():
    return CliRunner().invoke(kubectl_app, ["--install-completion"])


@pytest.mark.tier("ci")
@pytest.mark.needs("kubectl")
def test_kubectl_completes_commands_options_and_values(tmp_path):
    def offered(*words):
        return subprocess.run(
            [control_plane_folder() / "kubectl", "__complete", "replace-etcd", *words],
            env={"HOME": str(tmp_path), "PATH": str(SCRIPTS)},
            capture_output=True,
            text=True,
            check=True,
            timeout=60,
        ).stdout.split()

    assert offered("sta") == ["start", "status", ":4"]
    assert offered("--context", "a b", "sta") == ["start", "status", ":4"]
    assert offered("diagnose", "--cont") == ["--context", ":4"]
    assert offered("diagnose", "--output", "") == ["json", "yaml", ":4"]
    assert offered("diagnose", "--kubeconfig", "") == [":0"]


def test_plugin_writes_and_prints_no_completion_for_kubectl(home):
    assert (install().exit_code, files_in(home)) == (0, {})
    shown = CliRunner().invoke(kubectl_app, ["--show-completion"]).stdout
    environment = os.environ | {"_KUBECTL_REPLACE_ETCD_COMPLETE": "source_bash"}
    assert subprocess.check_output([SCRIPTS / PLUGIN], env=environment, text=True, timeout=60) == shown
    assert {line[0] for line in shown.splitlines()} == {"#"}


def test_completing_program_is_linked_beside_a_linked_plugin(home, monkeypatch):
    monkeypatch.setenv("PATH", str(home))
    assert f"{COMPLETER} is not on your PATH" in install().stderr
    (home / PLUGIN).symlink_to(SCRIPTS / PLUGIN)
    assert (install().exit_code, (home / COMPLETER).resolve()) == (0, (SCRIPTS / COMPLETER).resolve())


def test_replace_etcd_installs_its_own_completion(home):
    with mock.patch("shellingham.detect_shell", return_value=("bash", "/bin/bash")):
        assert CliRunner().invoke(app, ["--install-completion"]).exit_code == 0
    written = files_in(home)
    assert written.keys() == {".bashrc", ".bash_completions/replace-etcd.sh"}
    assert written[".bash_completions/replace-etcd.sh"].endswith(b"_completion replace-etcd")
