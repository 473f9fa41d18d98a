"""The local server starts with the `temporal` that people have, after an interruption, and as on macOS."""

import os
from contextlib import suppress
from pathlib import Path

import pytest

from lab.binaries import temporal_program
from replace_etcd.cli import local_mode
from replace_etcd.cli.local import LocalError, server
from replace_etcd.cli.local.server import server_of, version_of
from replace_etcd.cli.local.session import _client_of
from tests.support.waiting import until

LONGEST_SOCKET_ON_MACOS = 103


def script(folder, text):
    file = folder / "temporal"
    file.write_text(f"#!/usr/bin/env sh\n{text}\n")
    file.chmod(0o755)
    return file


@pytest.fixture
def state(tmp_path):
    directory = tmp_path / ("a-long-user-name" * 8)
    (directory / "queues").mkdir(parents=True)
    return directory


def has_process(directory):
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cwd").readlink() == directory:
                return True
    return False


@pytest.mark.tier("ci")
@pytest.mark.needs("namespaces")
async def test_shim_starts_after_an_interrupted_first_start_without_proc(state, tmp_path, monkeypatch):
    monkeypatch.setattr(server, "DESCRIPTORS", tmp_path / "no-proc")
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "installed").symlink_to(temporal_program())
    shim = script(tmp_path, '[ -e begun ] || { touch begun temporal.db; exit 1; }\n"$HOME/installed" "$@"')
    with server_of(state, shim) as interrupted, pytest.raises(LocalError, match="has exited"):
        await interrupted.attach(private=True)

    with server_of(state, shim) as started:
        await started.attach(private=True)
        assert (await (await _client_of(started)).count_workflows()).count == 0
        socket = started.client_config["http_connect_proxy_config"].target_host.removeprefix("unix:")
        assert len(socket) <= LONGEST_SOCKET_ON_MACOS

    async def has_left_nothing():
        return not has_process(state) and not os.path.lexists(os.path.dirname(socket))  # noqa: ASYNC240

    await until(has_left_nothing)
    assert (state / "made-by").exists()


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (
            "echo 'temporal version 0.11.0 (server 1.22.4) (ui 2.21.3)'",
            "is too old: it is temporal version 0.11.0",
        ),
        ("echo No version is set for temporal >&2; exit 126", "No version is set for temporal"),
    ],
)
async def test_unusable_program_is_named_and_the_pinned_one_is_used(
    text, said, tmp_path, monkeypatch, capsys
):
    program = script(tmp_path, text)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.setattr(local_mode, "installed", lambda _: Path("/pinned"))
    assert await local_mode.temporal_program() == (Path("/pinned/temporal"), "")
    (line,) = capsys.readouterr().err.splitlines()
    assert (str(program) in line, said in line) == (True, True)


def test_variables_for_another_temporal_do_not_reach_the_program(tmp_path, monkeypatch):
    monkeypatch.setenv("TEMPORAL_NAMESPACE", "production")
    monkeypatch.setenv("ASDF_TEMPORAL_VERSION", "1.9.1")
    assert version_of(script(tmp_path, "echo $ASDF_TEMPORAL_VERSION $TEMPORAL_NAMESPACE")) == "1.9.1"


@pytest.mark.tier("ci")
@pytest.mark.needs("namespaces")
async def test_first_command_with_another_temporal_says_where_the_earlier_runs_are(ann):
    assert "has changed" not in (await ann.runs("list", "-A")).text
    await ann.has_no_process()
    (ann.states[0] / "made-by").write_text("another release")
    said = (await ann.runs("list", "-A")).text
    assert "the program `temporal` has changed" in said
    assert "the audit still has them:\n  kubectl replace-etcd audit list" in said
    assert "has changed" not in (await ann.runs("list", "-A")).text
