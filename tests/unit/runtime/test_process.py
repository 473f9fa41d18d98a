"""A process ends with its own exit code, whatever its threads are doing."""

import subprocess
import sys

import pytest

PROGRAM = """
import sys, threading
from replace_etcd.runtime.process import run_and_exit

def main():
    threading.Thread(target=threading.Event().wait).start()
    {end}

run_and_exit(main)
"""


@pytest.mark.parametrize(
    ("end", "code", "said"),
    [
        ("return 2", 2, ""),
        ("sys.exit('no such thing')", 1, "no such thing"),
        ("raise ValueError('lost')", 1, "ValueError: lost"),
    ],
)
def test_process_exits_with_its_code_although_a_thread_is_still_running(
    end: str, code: int, said: str
) -> None:
    program = PROGRAM.format(end=end)
    ended = subprocess.run(
        [sys.executable, "-c", program], check=False, capture_output=True, text=True, timeout=60
    )
    assert ended.returncode == code
    assert (ended.stderr.splitlines() or [""])[-1] == said
