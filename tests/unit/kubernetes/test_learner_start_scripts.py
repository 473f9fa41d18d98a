"""The learner Pod of an image with bitnami's start scripts runs only `run.sh`."""

import os
import subprocess

from replace_etcd.kubernetes.pods.learner_pod import ENVIRONMENT, WITHOUT_SCRIPTS
from replace_etcd.kubernetes.shapes.known_shapes import RUN_ETCD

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
    script = WITHOUT_SCRIPTS.replace(RUN_ETCD, str(run)).replace(ENVIRONMENT, str(environment))
    variables = {"PATH": os.defpath, "ETCD_INITIAL_CLUSTER": "a=b"}
    said = subprocess.check_output(
        ["/bin/bash", "-c", script, "bash", "abc"], env=variables, text=True, timeout=60
    )
    assert (said, (data / "member_id").read_text()) == ("a=b\n", "abc\n")
