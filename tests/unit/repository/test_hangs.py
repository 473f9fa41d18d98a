"""A test that hangs is ended and named, even if it swallows the exception of its timeout."""

import os
import subprocess
import sys
from pathlib import Path

HANGS = """
import threading
import pytest

@pytest.mark.timeout(0.5)
def test_swallows_its_timeout():
    while True:
        try:
            threading.Event().wait()
        except BaseException:
            pass
"""


def test_a_hanging_test_is_ended_and_named(tmp_path):
    (tmp_path / "test_it.py").write_text(HANGS)
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "pytest_timeout", "-p", "tests.support.suite.hangs"],
        cwd=tmp_path,
        env={
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(Path(__file__).parents[3]),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        },
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert run.returncode == 1
    assert "FAILED test_it.py::test_swallows_its_timeout hangs" in run.stderr
