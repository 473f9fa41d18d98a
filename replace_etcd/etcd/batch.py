"""Several `etcdctl` commands in one exec, which costs more than the answer of etcd does; pure.

They run one after the other, since several that started at once were seen to delay writes. After one that fails the
others are not asked: each could cost its whole time limit.
"""

import re
import shlex
from collections.abc import Sequence

from replace_etcd.cluster import CommandResult

END = "end of answer"
ASK_EACH = rf"""
for question; do
  eval "$question"
  code=$?
  printf '\n{END} %s\n' "$code"
  printf '\n{END}\n' >&2
  [ "$code" = 0 ] || exit 0
done
"""


def in_one_command(questions: Sequence[list[str]]) -> list[str]:
    """Return the command of a shell that asks all of them."""
    return ["sh", "-c", ASK_EACH, "sh", *map(shlex.join, questions)]


def answers_in(said: CommandResult) -> list[CommandResult]:
    """Return the answers to the questions that were asked, in their order; none if there is no shell."""
    outputs = re.split(rf"\n{END} (\d+)\n", said.stdout)
    errors = said.stderr.split(f"\n{END}\n")
    parts = zip(outputs[:-1:2], errors[:-1], outputs[1::2], strict=False)
    return [CommandResult(output, error, int(code)) for output, error, code in parts]
