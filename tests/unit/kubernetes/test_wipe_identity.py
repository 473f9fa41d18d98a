"""The wipe runs only in the Pod of its own run, and only until that Pod may start etcd.

The real script runs in a temporary folder that stands for the Pod's volumes, so these tests need no namespace.
"""

import os
import shlex
import subprocess

import pytest

from replace_etcd.kubernetes.pods.gated_pod import FORBID_WIPES
from replace_etcd.kubernetes.pods.utility_pod import DATA, STOPPED
from replace_etcd.kubernetes.pods.wipe import Mode, wipe_command
from tests.support.scripted.script import TARGET

ANOTHER_POD = 21


def run_in(folder, command):
    shell, option, script, *arguments = command
    volume = str(folder / "volume")
    script = script.replace(DATA, shlex.quote(volume)).replace(STOPPED, shlex.quote(str(folder / "stopped")))
    arguments = [argument.replace(DATA, volume) for argument in arguments]
    variables = {"PATH": os.environ["PATH"], "POD_UID": "uid", "RUN_TOKEN": "run"}
    return subprocess.run([shell, option, script, *arguments], env=variables, check=False).returncode


@pytest.mark.parametrize(
    ("uid", "run", "is_stopped", "exit_code"),
    [
        pytest.param("uid", "run", False, 0, id="own Pod"),
        pytest.param("uid", "run", True, ANOTHER_POD, id="stop marker"),
        pytest.param("other", "run", False, ANOTHER_POD, id="another Pod"),
        pytest.param("uid", "other", False, ANOTHER_POD, id="another run"),
    ],
)
def test_data_is_wiped_only_in_the_runs_pod_before_its_stop_marker(tmp_path, uid, run, is_stopped, exit_code):
    folder = tmp_path.resolve()
    member = folder / "volume/member"
    (member / "snap").mkdir(parents=True)
    (member / "snap/db").write_text("data")
    if is_stopped:
        assert run_in(folder, ["/bin/sh", "-c", FORBID_WIPES]) == 0
    wipe = wipe_command(TARGET, Mode.WIPE, uid=uid, run=run, token="t", inode=str(member.stat().st_ino))
    assert run_in(folder, wipe) == exit_code
    assert (member / "snap/db").exists() == bool(exit_code)
