"""Carries out the Dockerfile's COPY and RUN instructions in a folder, without a container engine or a network.

Each stage gets a new virtual environment. The packages of the locks are linked into it from this environment, so pip
finds the locks satisfied and downloads nothing.
"""

import os
import re
import shutil
import subprocess
import sysconfig
import venv
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path

from tests.support.repository.documents import ROOT

NEEDS_ROOT = "useradd "


@dataclass
class BuildStage:
    """The files of one stage."""

    root: Path
    workdir: Path

    @property
    def environment(self) -> Path:
        """What stands for the Python of the base image."""
        return self.root / "opt" / "python"

    @property
    def packages(self) -> Path:
        """The environment's site-packages."""
        return Path(sysconfig.get_path("purelib", "venv", {"base": str(self.environment)}))

    def run(self, script: str) -> str:
        """Run a shell command, which must succeed, and return its output."""
        variables = {
            "PATH": f"{self.environment / 'bin'}:{os.defpath}",
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_NO_INDEX": "1",
        }
        done = subprocess.run(
            ["sh", "-ec", script],
            cwd=self.workdir,
            env=variables,
            umask=0o022,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def link(self, *names: str) -> None:
        """Make installed distributions available; a lock also names distributions for other platforms."""
        for name in names:
            try:
                found = distribution(name)
            except PackageNotFoundError:
                continue
            for top in {file.parts[0] for file in found.files or ()} - {"..", "__pycache__"}:
                if not (self.packages / top).exists():
                    (self.packages / top).symlink_to(str(found.locate_file(top)))


def instructions() -> list[tuple[str, str]]:
    """Each instruction of the Dockerfile, with its arguments."""
    text = (ROOT / "Dockerfile").read_text().replace("\\\n", " ")
    return re.findall(r"^([A-Z]+) (.*)$", text, re.MULTILINE)


def build(folder: Path, context: Path = ROOT) -> BuildStage:
    """Build all stages, and return the last. As in an engine, COPY keeps the modes, and the umask is 022."""
    stages: dict[str, BuildStage] = {}
    for instruction, arguments in instructions():
        if instruction == "FROM":
            name = arguments.partition(" AS ")[2] or "image"
            stage = stages[name] = BuildStage(folder / name, folder / name)
            venv.create(stage.environment, symlinks=True)
            stage.link("pip")
        elif instruction == "WORKDIR":
            stage.workdir = stage.root / arguments.lstrip("/")
            stage.workdir.mkdir(parents=True)
        elif instruction == "COPY":
            *options, source, target = arguments.split()
            origin = stages[options[0].removeprefix("--from=")].root if options else context
            if target.endswith("/"):
                (stage.workdir / target).mkdir(exist_ok=True)
            _copy(origin / source.lstrip("/"), stage.workdir / target)
        elif instruction == "RUN" and not arguments.startswith(NEEDS_ROOT):
            for command in arguments.split(" && "):
                if lock := re.search(r"--requirement (\S+)", command):
                    pins = (stage.workdir / lock[1]).read_text()
                    stage.link(*re.findall(r"^([\w.-]+)==", pins, re.MULTILINE))
                stage.run(command)
    return stage


def _copy(source: Path, target: Path) -> None:
    if source.is_dir():
        shutil.copytree(source, target, ignore=shutil.ignore_patterns("__pycache__"))
    else:
        shutil.copy(source, target)
