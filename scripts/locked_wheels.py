"""Tells whether a lock has wheels for this Python, so that set-up can refuse in one line and before any download.

A lock names its wheels only by their hashes, so `make lock` writes their tags into `requirements/wheels.lock`. The
check runs in a new virtual environment, which has only pip. It uses the code by which pip selects a wheel.
"""

import argparse
import platform
import re
import shutil
import sys
import sysconfig
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from pip._vendor.packaging import tags
from pip._vendor.packaging.markers import Marker

TAGS_FILE = Path("requirements/wheels.lock")
OLDEST_MINOR = 15
PIN = re.compile(r"^(?P<pin>[a-z0-9]\S*==\S+)(?: ; (?P<marker>.*?))? \\$", re.MULTILINE)
SUPPORTED_SYSTEMS = "Linux with glibc 2.28 or newer, on x86-64 or arm64"


@dataclass(frozen=True)
class Package:
    """A package of a lock, and the tags of its wheels."""

    name: str
    marker: Marker | None
    wheels: frozenset[tags.Tag]


@dataclass(frozen=True)
class Python:
    """An interpreter: the tags that it accepts, and the variables of markers that differ from the running Python's."""

    accepted: frozenset[tags.Tag]
    variables: Mapping[str, str]

    def lacks(self, packages: Iterable[Package]) -> list[str]:
        """Return the names of the packages that this interpreter needs, and for which it accepts no wheel."""
        return [
            package.name
            for package in packages
            if package.marker is None or package.marker.evaluate(dict(self.variables))
            if self.accepted.isdisjoint(package.wheels)
        ]


def cpython(minor: int, platforms: list[str]) -> Python:
    """Describe the ordinary build of CPython 3.MINOR, on a system that accepts these platform tags."""
    version, name = (3, minor), f"cp3{minor}"
    accepted = [
        *tags.cpython_tags(version, [name], platforms),
        *tags.compatible_tags(version, name, platforms),
    ]
    variables = {
        "implementation_name": "cpython",
        "platform_python_implementation": "CPython",
        "python_version": f"3.{minor}",
        "python_full_version": f"3.{minor}.0",
    }
    return Python(frozenset(accepted), variables)


def packages_of(lock: Path) -> list[Package]:
    """Read a lock. A pin whose tags are not recorded is left out, so that the installer judges that pin."""
    wheels = {}
    for line in lock.with_name(TAGS_FILE.name).read_text().splitlines():
        pin, *names = line.split()
        wheels[pin] = frozenset(tag for name in names for tag in tags.parse_tag(name))
    return [
        Package(pin.partition("==")[0], Marker(marker) if marker else None, wheels[pin])
        for pin, marker in PIN.findall(lock.read_text())
        if pin in wheels
    ]


def suitable_versions(packages: list[Package], platforms: list[str]) -> list[str]:
    """Return the versions of CPython that accept a wheel of every package, oldest first."""
    named = {tag.interpreter for package in packages for tag in package.wheels}
    newest = max((int(name[3:]) for name in named if re.fullmatch(r"cp3\d+", name)), default=OLDEST_MINOR)
    minors = range(OLDEST_MINOR, newest + 1)
    return [f"3.{minor}" for minor in minors if not cpython(minor, platforms).lacks(packages)]


def remedy(versions: list[str], goals: list[str]) -> str:
    """Name another Python, preferably an installed Python; or another system, if no version suits this system."""
    if not versions:
        return f"No other Python has them on this system. Use {SUPPORTED_SYSTEMS}."
    installed = [version for version in versions if shutil.which(f"python{version}")]
    command = " ".join(["make", f"PYTHON=python{(installed or versions)[-1]}", *goals])
    *older, newest = versions
    choice = f"{', '.join(older)} or {newest}" if older else newest
    return f"Use CPython {choice}: {command}"


def running_python() -> str:
    """Describe the running interpreter by everything that selects a wheel."""
    build = "free-threaded " if sysconfig.get_config_var("Py_GIL_DISABLED") else ""
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    return f"{build}{platform.python_implementation()} {version} on {next(iter(tags.platform_tags()))}"


def check(lock: Path, goals: list[str]) -> None:
    """Exit with one line if the lock lacks a wheel for the running interpreter."""
    packages = packages_of(lock)
    if lacking := Python(frozenset(tags.sys_tags()), {}).lacks(packages):
        names = lacking[0] if len(lacking) == 1 else f"{lacking[0]} and {len(lacking) - 1} more"
        action = remedy(suitable_versions(packages, list(tags.platform_tags())), goals)
        sys.exit(f"{lock} has no wheels of {names} for {running_python()}. {action}")


def record(pylock: str) -> str:
    """Reduce a `pylock.toml` to one line for each package: its pin, and the tags of its wheels."""
    lines = []
    for package in tomllib.loads(pylock)["packages"]:
        files = [unquote(wheel["url"]).removesuffix(".whl") for wheel in package["wheels"]]
        names = sorted({"-".join(file.split("-")[-3:]) for file in files})
        lines.append(" ".join([f"{package['name']}=={package['version']}", *names]) + "\n")
    return "".join(lines)


def main() -> None:
    """Run the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    checking = commands.add_parser("check", help="fail if the lock lacks a wheel for this Python")
    checking.add_argument("lock", type=Path)
    checking.add_argument("goals", nargs="*", help="the goals of make, for the remedy")
    commands.add_parser("record", help=f"write {TAGS_FILE} from the pylock.toml on standard input")
    options = parser.parse_args()
    if options.command == "check":
        check(options.lock, options.goals)
    else:
        TAGS_FILE.write_text(record(sys.stdin.read()))


if __name__ == "__main__":
    main()
