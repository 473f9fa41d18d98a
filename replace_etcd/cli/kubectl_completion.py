"""Shell completion of `kubectl replace-etcd`.

A shell has one completion for `kubectl`, so a plugin must register none. kubectl 1.26 and newer runs the program
`kubectl_complete-PLUGIN` instead, with the words after the plugin's name, and reads one choice from each line:
https://github.com/kubernetes/kubernetes/blob/master/staging/src/k8s.io/kubectl/pkg/cmd/plugin/plugin_completion.go
"""

import io
import os
import shlex
import shutil
import sysconfig
from collections.abc import Callable, Sequence
from contextlib import redirect_stdout, suppress
from pathlib import Path

import typer

PLUGIN, COMPLETER = "kubectl-replace_etcd", "kubectl_complete-replace_etcd"
VARIABLE = "_KUBECTL_REPLACE_ETCD_COMPLETE"
FILE_NAMES, NO_FILE_NAMES = ":0", ":4"
"""The last line tells kubectl whether the shell may offer file names."""
EXPLANATION = f"""\
# kubectl 1.26 and newer completes this plugin with the program {COMPLETER} on your PATH.
# Your shell needs only kubectl's own completion; see: kubectl completion --help"""
"""It has only shell comments, because a shell's start-up file may run what `--show-completion` prints."""


def complete(program: Callable[..., object], words: Sequence[str]) -> None:
    """Print the choices for the last word. Typer finds them, as it would for bash."""
    words = [PLUGIN, *(words or [""])]
    os.environ.update(
        {VARIABLE: "complete_bash", "COMP_WORDS": shlex.join(words), "COMP_CWORD": str(len(words) - 1)}
    )
    with redirect_stdout(io.StringIO()) as printed, suppress(SystemExit):
        program(args=[], complete_var=VARIABLE)
    choices = printed.getvalue().split()
    typer.echo("\n".join([*choices, NO_FILE_NAMES if choices else FILE_NAMES]))


def install() -> bool:
    """Make sure that kubectl finds the completing program; return whether it does. It changes no shell's files."""
    if not shutil.which(COMPLETER):  # only the plugin was linked into a directory of PATH
        installed, plugin = Path(sysconfig.get_path("scripts"), COMPLETER), shutil.which(PLUGIN)
        if plugin and installed.exists():
            with suppress(OSError):  # reported below
                Path(plugin).with_name(COMPLETER).symlink_to(installed)
    if found := shutil.which(COMPLETER):
        typer.echo(f"kubectl 1.26 and newer completes this plugin with {found}")
        typer.echo("your shell needs only kubectl's own completion; see: kubectl completion --help")
    else:
        typer.echo(
            f"replace-etcd: kubectl cannot complete this plugin, because {COMPLETER} is not on your PATH;"
            f" it is installed beside {PLUGIN}: link it into a directory of your PATH",
            err=True,
        )
    return found is not None
