"""A learner's first log, the command that skips start scripts, and which data keeps members from being added."""

import asyncio
import json
import os
import subprocess

import pytest
from replace_etcd.kubernetes.edits.departed_pods import LEARNER_FILE, skipping_scripts

from lab.binaries import distributed_etcd_folder, etcd_assets
from replace_etcd.models.recovery import Candidate, Reading
from replace_etcd.recovery.addition import doubt_about
from replace_etcd.recovery.wal import FIRST_FILE, first_log


@pytest.mark.parametrize(
    "folder", [distributed_etcd_folder(), *etcd_assets()], ids=lambda folder: folder.name
)
async def test_the_first_log_is_what_etcd_itself_writes(tmp_path, folder):
    urls = ["--listen-peer-urls=http://127.0.0.1:0", "--listen-client-urls=http://127.0.0.1:0"]
    etcd = await asyncio.create_subprocess_exec(
        *(folder / "etcd", f"--data-dir={tmp_path}", *urls, "--advertise-client-urls=http://127.0.0.1:0"),
        stderr=subprocess.PIPE,
        env={"ETCD_LOGGER": "zap"},  # the default since 3.5
    )
    try:
        async with asyncio.timeout(60):
            while b"starting local member" not in (line := await etcd.stderr.readline()):
                assert line, "etcd has exited"
    finally:
        etcd.kill()
        await asyncio.wait_for(etcd.communicate(), 60)
    said = json.loads(line)
    with (tmp_path / "member/wal" / FIRST_FILE).open("rb") as file:
        written = file.read(128)
    assert written.startswith(first_log(said["local-member-id"], said["cluster-id"]))


@pytest.mark.parametrize(("is_learner", "runs"), [(True, "etcd"), (False, "scripts a b")])
def test_the_edited_command_skips_the_scripts_only_for_a_learner(tmp_path, is_learner, runs):
    for name in ("etcd", "scripts"):
        (tmp_path / name).write_text(f'#!/bin/sh\necho {name} "$@"\n')
        (tmp_path / name).chmod(0o755)
    if is_learner:
        (tmp_path / LEARNER_FILE).parent.mkdir()
        (tmp_path / LEARNER_FILE).touch()
    container = {"name": "etcd", "command": ["scripts", "a"], "args": ["b"]}
    spec = {"updateStrategy": {}, "template": {"spec": {"containers": [container]}}}
    command = skipping_scripts({"spec": spec}, "etcd")[-1]["value"]
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "ETCD_DATA_DIR": str(tmp_path)}
    assert subprocess.check_output([*command, "b"], env=environment, text=True, timeout=60).strip() == runs


@pytest.mark.parametrize(
    ("fields", "voters_at", "doubt"),
    [
        ({"revision": 90}, 100, ""),
        ({"revision": 102, "own_entries": 2}, 100, ""),  # the copy has expired two leases
        ({"revision": 1, "cluster_id": "other"}, 100, ""),  # the pod has started anew after it left
        ({"reading": Reading.NONE, "fingerprint": "f"}, 100, ""),
        ({"reading": Reading.NONE}, 1, ""),
        ({"revision": 101}, 100, "1 revisions AHEAD"),
        ({"revision": 90, "cluster_id": "other"}, 100, "another cluster"),
        ({"revision": 90, "has_other_history": True}, 100, "history differs"),
        ({"reading": Reading.NONE, "fingerprint": "f", "cluster_id": "other"}, 100, "another cluster"),
        ({"reading": Reading.NONE, "fingerprint": "f"}, 1, "the voters have no data"),
    ],
)
def test_which_data_of_a_departed_member_may_be_the_right_data(fields, voters_at, doubt):
    found = doubt_about(
        Candidate(**{"name": "etcd-1", "reading": Reading.COPY, "cluster_id": "c"} | fields), "c", voters_at
    )
    assert (bool(found), doubt in found) == (bool(doubt), True)
