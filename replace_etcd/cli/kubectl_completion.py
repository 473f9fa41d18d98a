"""Shell completion of `kubectl replace-etcd`, and the removal of the completion that release 0.3.0 installed.

A shell has one completion for `kubectl`, so a plugin must register none. kubectl 1.26 and newer runs the program
`kubectl_complete-PLUGIN` instead, with the words after the plugin's name, and reads one choice from each line:
https://github.com/kubernetes/kubernetes/blob/master/staging/src/k8s.io/kubectl/pkg/cmd/plugin/plugin_completion.go
"""

import io
import os
import re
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

_OLD_SCRIPTS = (
    r"""_kubectlreplace_etcd_completion() {
    local IFS=$'
'
    COMPREPLY=( $( env COMP_WORDS="${COMP_WORDS[*]}" \
                   COMP_CWORD=$COMP_CWORD \
                   _KUBECTL REPLACE_ETCD_COMPLETE=complete_bash $1 ) )
    return 0
}

complete -o default -F _kubectlreplace_etcd_completion kubectl replace-etcd""",
    "#compdef kubectl replace-etcd\n\n_kubectlreplace_etcd_completion() {\n"
    '  eval $(env _TYPER_COMPLETE_ARGS="${words[1,$CURRENT]}" _KUBECTL REPLACE_ETCD_COMPLETE=complete_zsh'
    " kubectl replace-etcd)\n}\n\ncompdef _kubectlreplace_etcd_completion kubectl replace-etcd",
    'complete --command kubectl replace-etcd --no-files --arguments "(env _KUBECTL REPLACE_ETCD_COMPLETE=complete_fish'
    ' _TYPER_COMPLETE_FISH_ACTION=get-args _TYPER_COMPLETE_ARGS=(commandline -cp) kubectl replace-etcd)"'
    ' --condition "env _KUBECTL REPLACE_ETCD_COMPLETE=complete_fish _TYPER_COMPLETE_FISH_ACTION=is-args'
    ' _TYPER_COMPLETE_ARGS=(commandline -cp) kubectl replace-etcd"',
    """Import-Module PSReadLine
Set-PSReadLineKeyHandler -Chord Tab -Function MenuComplete
$scriptblock = {
    param($wordToComplete, $commandAst, $cursorPosition)
    $Env:_KUBECTL REPLACE_ETCD_COMPLETE = "complete_powershell"
    $Env:_TYPER_COMPLETE_ARGS = $commandAst.ToString()
    $Env:_TYPER_COMPLETE_WORD_TO_COMPLETE = $wordToComplete
    kubectl replace-etcd | ForEach-Object {
        $commandArray = $_ -Split ":::"
        $command = $commandArray[0]
        $helpString = $commandArray[1]
        [System.Management.Automation.CompletionResult]::new(
            $command, $command, 'ParameterValue', $helpString)
    }
    $Env:_KUBECTL REPLACE_ETCD_COMPLETE = ""
    $Env:_TYPER_COMPLETE_ARGS = ""
    $Env:_TYPER_COMPLETE_WORD_TO_COMPLETE = ""
}
Register-ArgumentCompleter -Native -CommandName kubectl replace-etcd -ScriptBlock $scriptblock""",
)
"""What release 0.3.0 wrote or printed for bash, zsh, fish and PowerShell."""
_OLD_BASH_FILE = ".bash_completions/kubectl replace-etcd.sh"
_OLD_FILES = (
    _OLD_BASH_FILE,
    ".zfunc/_kubectl replace-etcd",
    ".config/fish/completions/kubectl replace-etcd.fish",
)
_OLD_SOURCE_LINE = rb"(?m)^source '[^\n]*/%b'(?:\r?\n|\Z)" % re.escape(_OLD_BASH_FILE).encode()
_OLD_MARK = b"_KUBECTL REPLACE_ETCD_COMPLETE"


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


def remove_old_completion() -> bool:
    """Remove the completion that release 0.3.0 wrote, and nothing else; return whether it is gone everywhere."""
    home = Path.home()
    start_up = [_clean(file, is_ours=False) for file in _start_up_files(home)]
    # Keep the bash script's file if an edited line still sources it, because that line would fail without it.
    is_read = any(_OLD_BASH_FILE.encode() in left.replace(b"\\ ", b" ") for left in start_up)
    own = [_clean(home / name, is_ours=not (is_read and name == _OLD_BASH_FILE)) for name in _OLD_FILES]
    return not any(_OLD_MARK in left for left in (*start_up, *own))


def _start_up_files(home: Path) -> list[Path]:
    config, zsh = Path(os.environ.get("XDG_CONFIG_HOME") or home / ".config"), os.environ.get("ZDOTDIR")
    return [
        *(home / name for name in (".bashrc", ".bash_profile", ".bash_aliases", ".profile")),
        Path(zsh or home, ".zshrc"),
        config / "fish" / "config.fish",
        *sorted(config.glob("powershell/*profile.ps1")),
    ]


def _clean(file: Path, *, is_ours: bool) -> bytes:
    """Remove the old completion from a file, and return what is left. If `is_ours`, an emptied file is deleted."""
    try:
        before = file.read_bytes()
    except OSError:  # a shell cannot read it either
        return b""
    after = re.sub(_OLD_SOURCE_LINE, b"", before)
    for script in _OLD_SCRIPTS:
        lines = rb"\r?\n".join(map(re.escape, script.encode().split(b"\n")))
        after = re.sub(lines + rb"(?:\r?\n|\Z)", b"", after)
    if after != before:
        try:
            if is_ours and not after.strip():
                file.unlink()
            else:
                with file.open("r+b") as opened:  # in place, which keeps its links, owner and mode
                    opened.write(after)
                    opened.truncate()
        except OSError as error:
            _ask_to_remove(file, f"it cannot be written ({error.strerror})")
            # The mark tells the caller that this file is not clean.
            return before + _OLD_MARK
        typer.echo(f"removed the completion of release 0.3.0 from {file}; open a new shell")
    if _OLD_MARK in after:
        _ask_to_remove(file, "its lines were edited")
    return after


def _ask_to_remove(file: Path, why: str) -> None:
    typer.echo(
        f"replace-etcd: {file} still replaces kubectl's own completion, because {why};"
        " delete the completion of `kubectl replace-etcd` from it",
        err=True,
    )
