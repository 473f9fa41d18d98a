"""Runs the commands of a `Remedy` as a person would paste them, and marks which tests do so.

A remedy is named by the module and function that build it, without `replace_etcd.`. Each remedy with commands needs a
test with the mark `carries_out(...)`. The test must start a process with one of the remedy's commands, by `paste` or in
any other way; `tests.support.suite.ledger` checks that it has.
"""

import asyncio
import os
import re
import shlex
import sys
from pathlib import Path

import pytest

from lab.binaries import control_plane_folder
from tests.support.lab.kubectl import KubectlError

WITHIN = 240.0
carries_out = pytest.mark.carries_out
"""Declares that a test runs the commands of these remedies while a member is down, and that they help."""
_PROGRAM = (
    r"kubectl (?:-|[a-z-]+ )|temporal (?:workflow|operator|server) |etcd[cu]tl -|replace-etcd (?:-|(?:diagnose|plan"
    r"|start|recover|take-over|approve|decline|resolve|abort|confirm-node-down|watch|status|list|doctor|discover"
    r"|survey|audit|worker|lab|api|demo)\b)"
)
# The arguments end at `; ` or with the line, but not within quotes or parentheses.
_ARGUMENTS = r"""(?:'[^'\n]*'|"(?:[^"\\\n]|\\.)*"|\([^()\n]*\)|;(?! )|[^;\n])*"""
_COMMAND = re.compile(rf"(?:^|(?<=[:;] ))(?:{_PROGRAM}){_ARGUMENTS}")


def check_of(plan, name):
    """Return the named check of a plan, whatever its verdict."""
    found = [check for check in plan.checks if check.name == name]
    assert len(found) == 1, f"{name}: {plan.refusals}"
    return found[0]


def command_lines(text):
    """Return the commands in the reason of a hold, in `left`, or in the output of the CLI."""
    found = [line for row in text.splitlines() for line in _COMMAND.findall(row.strip()) if "…" not in line]
    # A refusal reads `NAME: EVIDENCE (REMEDY)`.
    return [line.removesuffix(")") if line.count(")") > line.count("(") else line for line in found]


def commands_in(text):
    """The arguments of each kubectl command in a text."""
    return [shlex.split(line)[1:] for line in command_lines(text) if line.startswith("kubectl ")]


async def paste(commands, kubeconfig: Path, home: Path, **environment):
    """Run each command in a shell; raise `KubectlError` with the output if one fails.

    `KUBE_EDITOR` does a person's edit.
    """
    assert commands, "the remedy has no commands"
    folders = [control_plane_folder(), Path(sys.executable).parent, os.environ["PATH"]]
    own = {"HOME": str(home), "KUBECONFIG": str(kubeconfig), "PATH": os.pathsep.join(map(str, folders))}
    for command in commands:
        process = await asyncio.create_subprocess_shell(
            command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env=own | environment,
        )
        output, _ = await asyncio.wait_for(process.communicate(), WITHIN)
        if process.returncode != 0:
            raise KubectlError(f"{command}\n{output.decode()}")


async def carry_out(plan, name, kubeconfig: Path, home: Path, **environment):
    """Run the commands of one check's remedy."""
    check = check_of(plan, name)
    assert check.commands, f"{check!r} has no commands; the refusals: {plan.refusals}"
    await paste(check.commands, kubeconfig, home, **environment)
