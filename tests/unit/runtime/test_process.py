"""A process ends with its own exit code, whatever its threads are doing."""

import subprocess
import sys
from pathlib import Path

import pytest

from replace_etcd.runtime.defects import DEFECT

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
        ("raise OSError('no disk')", 1, "replace-etcd: OSError: no disk"),
        ("raise KeyboardInterrupt", 130, ""),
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


IN_A_COMMAND = """
import asyncio, threading
from replace_etcd.cli.render.help import App
from replace_etcd.runtime.process import run_and_exit

def fail(*_):
    raise ValueError("lost") from KeyError()

async def in_a_callback():
    asyncio.get_running_loop().call_soon(fail)
    await asyncio.sleep(0)

app = App()

@app.command()
def command():
    {body}

run_and_exit(app)
"""


@pytest.mark.parametrize(
    ("body", "code"),
    [
        ("fail()", 1),
        ("raise BaseExceptionGroup('two', [asyncio.CancelledError(), ValueError('lost')])", 1),
        ("thread = threading.Thread(target=fail); thread.start(); thread.join()", 0),
        ("type('Finalized', (), {'__del__': fail})()", 0),
        ("asyncio.run(in_a_callback())", 0),
    ],
)
def test_a_defect_anywhere_in_a_command_takes_one_line(body: str, code: int) -> None:
    program = [sys.executable, "-c", IN_A_COMMAND.format(body=body)]
    ended = subprocess.run(program, check=False, capture_output=True, text=True, timeout=60)
    (line,) = ended.stderr.splitlines()
    assert (ended.returncode, line.startswith(f"replace-etcd: {DEFECT}: ValueError: lost (")) == (code, True)


def test_output_that_cannot_be_written_takes_one_line() -> None:
    program = [sys.executable, "-c", PROGRAM.format(end="print('result')")]
    with Path("/dev/full").open("w") as full:
        ended = subprocess.run(
            program, check=False, stdout=full, stderr=subprocess.PIPE, text=True, timeout=60
        )
    assert (ended.returncode, ended.stderr) == (
        1,
        "replace-etcd: OSError: [Errno 28] No space left on device\n",
    )
