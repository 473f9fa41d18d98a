"""Combines several `etcdctl` commands into one exec, since an exec costs more than etcd's answer. No I/O here.

The commands run in sequence, because several `etcdctl` processes that start at once delay etcd's writes. The batch
stops at the first failure, because each further command could take its whole timeout.
"""

import re
import shlex
from collections.abc import Sequence

from replace_etcd.cluster import CommandResult

END = "end of answer"
RUN_EACH = rf"""
for question; do
  eval "$question"
  code=$?
  printf '\n{END} %s\n' "$code"
  printf '\n{END}\n' >&2
  [ "$code" = 0 ] || exit 0
done
"""


def in_one_command(commands: Sequence[list[str]]) -> list[str]:
    """Return a shell command that runs all the given commands, and marks the end of each output."""
    return ["sh", "-c", RUN_EACH, "sh", *map(shlex.join, commands)]


def split_results(result: CommandResult) -> list[CommandResult]:
    """Split a batch's output into one result for each command that ran; empty if the image has no shell."""
    outputs = re.split(rf"\n{END} (\d+)\n", result.stdout)
    errors = result.stderr.split(f"\n{END}\n")
    parts = zip(outputs[:-1:2], errors[:-1], outputs[1::2], strict=False)
    return [CommandResult(output, error, int(code)) for output, error, code in parts]
