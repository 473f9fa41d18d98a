"""The arguments and exit codes of `deploy/restore/restore.sh`. tests/lab/e2e/test_restore.py runs it on a cluster."""

import subprocess
from pathlib import Path

import pytest

from tests.support.clients.binaries import beside_python
from tests.support.recoveries.restore_script import IMAGE, SCRIPT


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ([], 2, "usage: restore.sh USER_CLUSTER SNAPSHOT.db UTILITY_IMAGE"),
        (["a", "missing.db", IMAGE], 2, "usage:"),
        (["a", "empty.db", IMAGE], 2, "usage:"),
        (["Not a name", "a snapshot.db", IMAGE], 1, "user_cluster"),
    ],
)
def test_arguments_and_exit_codes(tmp_path, words, code, said):
    (tmp_path / "empty.db").touch()
    (tmp_path / "a snapshot.db").write_text("data")
    environment = {
        "HOME": str(tmp_path),
        "PATH": f"{Path(beside_python('replace-etcd')).parent}:/usr/bin:/bin",
    }
    done = subprocess.run(
        [SCRIPT, *words],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert (done.returncode, said in done.stderr) == (code, True), done.stderr
