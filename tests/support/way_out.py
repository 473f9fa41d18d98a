"""Carries out what a refusal names as its way out, as a person would paste it."""

import shlex
from pathlib import Path

from replace_etcd.models.plan import Plan
from tests.support.lab.kubectl import Kubectl


def way_out_of(plan: Plan, name: str) -> str:
    """The way out of one check, whatever its verdict."""
    (check,) = [check for check in plan.checks if check.name == name]
    return check.way_out


def commands_in(text: str) -> list[list[str]]:
    """The commands of kubectl in a text, each up to the next semicolon, read as a shell does."""
    lexer = shlex.shlex(text[text.index("kubectl ") :], posix=True, punctuation_chars=";")
    lexer.whitespace_split = True
    commands: list[list[str]] = [[]]
    for word in lexer:
        if word == ";":
            commands.append([])
        else:
            commands[-1].append(word)
    return [words[1:] for words in commands if words and words[0] == "kubectl"]


async def carry_out(plan: Plan, name: str, kubeconfig: Path, home: Path) -> None:
    """Run the commands of a way out."""
    kubectl = Kubectl(kubeconfig, "", home)
    for words in commands_in(way_out_of(plan, name)):
        await kubectl(*words)
