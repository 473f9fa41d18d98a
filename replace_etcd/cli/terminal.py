"""Asks the person at the terminal, without blocking the event loop in which a local worker runs."""

import asyncio
import os
import sys
from collections.abc import Mapping

from replace_etcd.cli.exits import CliError, Exit
from replace_etcd.runtime.control_characters import escaped
from replace_etcd.runtime.waiting import waiting_for_a_person

if sys.platform == "win32":
    import msvcrt
else:
    import termios

STDIN, STDERR = 0, 2
POLL_SECONDS = 0.05
LONGEST_ANSWER = 1000


class NoAnswer(CliError):
    """The terminal's input has ended, as after Ctrl-D."""

    def __init__(self) -> None:
        super().__init__("the question was not answered", Exit.REFUSED)


def is_present() -> bool:
    """Whether a person can answer: standard input is a terminal, and the command is not in the background."""
    if sys.platform == "win32":  # NUL counts as a terminal there
        return os.isatty(STDIN) and os.isatty(STDERR)
    try:
        return os.isatty(STDIN) and os.tcgetpgrp(STDIN) == os.getpgrp()
    except OSError:  # a terminal that does not control this process
        return True


async def ask(question: str) -> str:
    """Print the question on standard error, and return one line. What was typed earlier does not count."""
    line = b""
    try:
        with waiting_for_a_person():
            await _until_typed(f"{question} ")
            line = os.read(STDIN, 4096)
    except OSError:  # the terminal was closed
        pass
    finally:
        if not line.endswith(b"\n"):
            _write("\n")
    if not line:
        raise NoAnswer
    return "".join(filter(str.isprintable, line.decode(errors="replace"))).strip()[:LONGEST_ANSWER]


async def _until_typed(prompt: str) -> None:
    if sys.platform == "win32":  # poll, because its event loop cannot watch a console
        while msvcrt.kbhit():
            msvcrt.getwch()
        _write(prompt)
        while not msvcrt.kbhit():  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)
    else:
        loop, typed = asyncio.get_running_loop(), asyncio.Event()
        termios.tcflush(STDIN, termios.TCIFLUSH)
        _write(prompt)
        loop.add_reader(STDIN, typed.set)
        try:
            await typed.wait()
        finally:
            loop.remove_reader(STDIN)


async def confirm(question: str) -> bool:
    """Ask a question to which only `y` or `yes` agrees."""
    try:
        return (await ask(f"{question} [y/N]")).lower() in ("y", "yes")
    except NoAnswer:
        return False


async def choose(meanings: Mapping[str, str]) -> str:
    """List the choices with their meanings, and ask until one is typed. No choice is a default."""
    width = max(map(len, meanings))
    _write("".join(f"  {word:<{width}}  {meaning}\n" for word, meaning in meanings.items()))
    while True:
        if (word := (await ask(f"Type one of {', '.join(meanings)}:")).lower()) in meanings:
            return word


def _write(text: str) -> None:
    sys.stderr.write(escaped(text))
    sys.stderr.flush()
