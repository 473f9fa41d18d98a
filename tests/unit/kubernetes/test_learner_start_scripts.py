"""The learner Pod of an image with bitnami's start scripts runs only `run.sh`."""

import os
import subprocess
from types import SimpleNamespace

import pytest

from replace_etcd.etcd.start_script import FIND_PROGRAMS, wrapper_for
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.pods.learner_pod import WITHOUT_SCRIPTS, learner_pod
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.known_shapes import RUN_ETCD, SCRIPTS
from replace_etcd.settings import Settings
from tests.support.doubles.stateful_sets import stateful_set
from tests.support.scripted.script import TARGET, VOTERS

RUN = """#!/bin/bash
joined=$ETCD_DATA_DIR/new_member_envs
if [ -f "$joined" ]; then . "$joined"; else export ETCD_INITIAL_CLUSTER=guessed; fi
printenv ETCD_INITIAL_CLUSTER
"""


def test_the_image_does_not_guess_the_members(tmp_path):
    """Images of 2021 and 2022 count the Service's addresses, and assume that no ordinal is missing."""
    run, data = tmp_path / "run.sh", tmp_path / "data"
    run.write_text(RUN)
    run.chmod(0o755)
    listed = ",".join(f"etcd-{ordinal}=http://etcd-{ordinal}.etcd:2380" for ordinal in (0, 1, 3, 4))
    said = subprocess.check_output(
        ["/bin/bash", "-c", WITHOUT_SCRIPTS.replace(RUN_ETCD, str(run)), "bash", "abc"],
        env={"PATH": os.defpath, "ETCD_DATA_DIR": str(data), "ETCD_INITIAL_CLUSTER": listed},
        text=True,
        timeout=60,
    )
    assert (said, (data / "member_id").read_text()) == (f"{listed}\n", "abc\n")


def test_the_id_is_left_in_the_data_directory_of_the_scripts_if_the_template_names_none(tmp_path):
    run, environment, data = tmp_path / "run.sh", tmp_path / "etcd-env.sh", tmp_path / "data"
    environment.write_text(f"export ETCD_DATA_DIR={data}\n")
    run.write_text(RUN.replace("joined=", f". {environment}; joined="))
    run.chmod(0o755)
    script = WITHOUT_SCRIPTS.replace(RUN_ETCD, str(run)).replace(f"{SCRIPTS}/etcd-env.sh", str(environment))
    variables = {"PATH": os.defpath, "ETCD_INITIAL_CLUSTER": "a=b"}
    said = subprocess.check_output(
        ["/bin/bash", "-c", script, "bash", "abc"], env=variables, text=True, timeout=60
    )
    assert (said, (data / "member_id").read_text()) == ("a=b\n", "abc\n")


@pytest.mark.parametrize(
    ("survivor_has_file", "files"), [(True, ["member_id", "new_member_envs"]), (False, ["new_member_envs"])]
)
async def test_the_id_is_left_only_if_a_running_member_has_such_a_file(tmp_path, survivor_has_file, files):
    """Scripts that could not write that file cannot restart with it either."""
    made, old, new = stateful_set(), tmp_path / "old", tmp_path / "new"
    made["metadata"]["uid"] = "uid"
    old.mkdir()
    if survivor_has_file:
        (old / "member_id").touch()
    running = {"status": {"containerStatuses": [{"name": "etcd", "state": {"running": {}}}]}}

    def bash(command, directory):
        variables = {"PATH": os.defpath, "ETCD_DATA_DIR": str(directory)}
        return subprocess.check_output(command, env=variables, text=True, timeout=60)

    async def execute(_namespace, _pod, _container, command, **_):
        return CommandResult(
            "etcd /bin/etcd\npath /bin\n" if FIND_PROGRAMS in command else bash(command, old), "", 0
        )

    async def get(_kind, name, _namespace):
        return new_pod(made, name).with_fields(running)

    tools = SimpleNamespace(cluster=SimpleNamespace(execute=execute, get=get))
    target, own = TARGET.model_copy(update={"container": "etcd"}), new_pod(made, TARGET.replica)
    wrapper = await wrapper_for(tools, target, own, VOTERS[1], skips_scripts=True)
    pod = learner_pod(own, own, target, Settings(), members=VOTERS, script_id="abc", wrapper=wrapper)
    bash([word.replace("exec etcd", ":") for word in pod.containers[0].command], new)
    assert sorted(file.name for file in new.iterdir()) == files
