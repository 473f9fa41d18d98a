"""Accesses conda-forge through py-rattler: downloads the locked packages, and resolves packages for a new lock.

A mirror is taken from conda's settings (CONDA_CHANNEL_ALIAS; `custom_channels` or `channel_alias` in `.condarc`) or
from pixi's. py-rattler itself reads HTTPS_PROXY, NO_PROXY and SSL_CERT_FILE.
"""

import asyncio
import hashlib
import os
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

import yaml
from rattler import (
    BuildString,
    Channel,
    ChannelConfig,
    Client,
    Config,
    Gateway,
    GenericVirtualPackage,
    PackageName,
    RepoDataRecord,
    Subdir,
    Version,
    exceptions,
    install,
    solve,
)
from rattler.package_streaming import download_to_writer

from replace_etcd.runtime.programs.lock import (
    CHANNEL,
    REQUIREMENTS,
    LockedProgram,
    Package,
    Program,
    ProgramUnavailable,
    locked_programs,
)

# A firewall that drops packets must not hold up set-up, so the smallest locked file is requested first, with a short
# limit. The limit for the others is long, because a caching mirror may be silent until it has a whole file.
PROBE_SECONDS = 15.0
STALL_SECONDS = 180.0
PARALLEL_DOWNLOADS = 4
HIDDEN_CAUSE = "Request failed after"  # py-rattler's whole message if the connection of a download fails
# The oldest system that the locked packages must run on; the wheels of requirements/test.lock need the same glibc.
OLDEST_SYSTEM = {"__glibc": "2.28", "__linux": "4.18", "__unix": "0"}


class ChannelUnreachable(ProgramUnavailable):
    """The conda channel cannot be reached, so fetching other programs would fail too."""


async def assemble(
    program: LockedProgram, staging: Path, prefix: Path, received: Callable[[int], None] | None = None
) -> Path:
    """Download, verify and unpack a program below `staging`; return the folder to be renamed to `prefix`."""
    base_url, client = _channel().base_url, _client()
    await _probe(client, base_url, staging)
    slots = asyncio.Semaphore(PARALLEL_DOWNLOADS)

    async def verified(package: Package) -> Path:
        archive = staging / Path(package.file).name
        async with slots:
            await _download(client, base_url, package, archive, STALL_SECONDS, received=received)
        _verify(package, archive)
        return archive

    archives = await asyncio.gather(*map(verified, program.packages))
    try:
        await install(
            [await RepoDataRecord.from_package_archive(archive) for archive in archives],
            target_prefix=staging / "prefix",
            alternative_target_prefix=prefix,
            cache_dir=staging / "unpacked",
            execute_link_scripts=False,
            show_progress=False,
        )
    except (exceptions.InstallerError, exceptions.ExtractError, exceptions.IoError) as error:
        raise ProgramUnavailable(f"it could not be unpacked in {staging}: {_one_line(error)}") from error
    return staging / "prefix"


async def newest(program: Program, platform: str) -> LockedProgram:
    """Solve for the newest packages of a program that the channel has for a platform."""
    system = [
        GenericVirtualPackage(PackageName(name), Version(version), BuildString("0"))
        for name, version in OLDEST_SYSTEM.items()
    ]
    try:
        records = await solve(
            [_channel()],
            REQUIREMENTS[program],
            gateway=Gateway(client=_client()),
            platforms=[Subdir(platform), Subdir("noarch")],
            virtual_packages=system,
        )
    except exceptions.GatewayError as error:
        raise ChannelUnreachable(f"{CHANNEL} cannot be reached: {_one_line(error)}") from error
    except exceptions.SolverError as error:
        raise ProgramUnavailable(_one_line(error)) from error
    versions = {record.name.normalized: str(record.version) for record in records}
    packages = sorted(map(_package, records), key=lambda package: package.file)
    first, _, _ = REQUIREMENTS[program][0].partition("=")
    return LockedProgram(program.value, versions[first], tuple(packages))


def _package(record: RepoDataRecord) -> Package:
    if record.sha256 is None or record.size is None:
        raise ProgramUnavailable(f"{CHANNEL} lists no SHA-256 or no size for {record.file_name}")
    return Package(f"{record.subdir}/{record.file_name}", record.sha256.hex(), record.size)


def _channel() -> Channel:
    settings = _conda_settings()
    custom = settings.get("custom_channels")
    mirror = (
        os.environ.get("CONDA_CHANNEL_ALIAS")
        or (custom.get(CHANNEL) if isinstance(custom, dict) else None)
        or settings.get("channel_alias")
    )
    if not mirror:
        return Channel(CHANNEL)
    try:
        return Channel(CHANNEL, ChannelConfig(f"{str(mirror).rstrip('/')}/"))
    except (exceptions.InvalidUrlError, exceptions.InvalidChannelError) as error:
        raise ProgramUnavailable(
            f"the mirror in conda's settings is not a URL: {_one_line(error)}"
        ) from error


def _conda_settings() -> dict[str, object]:
    """Merge conda's configuration files; as in conda, a later file overrides an earlier file."""
    settings: dict[str, object] = {}
    for name in ("/etc/conda/.condarc", "~/.config/conda/.condarc", "~/.condarc", os.environ.get("CONDARC")):
        if name and os.path.isfile(file := Path(name).expanduser()):
            try:
                settings |= yaml.safe_load(file.read_bytes()) or {}
            except (OSError, yaml.YAMLError, TypeError, ValueError) as error:
                raise ProgramUnavailable(f"{file} cannot be read: {_one_line(error)}") from error
    return settings


def _client(retries: int = 1) -> Client:
    try:
        return Client.from_config(Config.load_from_default_locations("pixi"), max_retries=retries)
    except exceptions.ConfigError as error:
        raise ProgramUnavailable(f"pixi's settings cannot be read: {_one_line(error)}") from error


async def _probe(client: Client, base_url: str, staging: Path) -> None:
    packages = (package for program in locked_programs().values() for package in program.packages)
    smallest = min(packages, key=lambda package: package.size)
    try:
        await _download(client, base_url, smallest, Path(os.devnull), PROBE_SECONDS)
    except ProgramUnavailable as error:
        cause = await _connection_error(staging) if HIDDEN_CAUSE in str(error) else ""
        raise ChannelUnreachable(f"{CHANNEL} cannot be reached: {cause or error}") from error


async def _connection_error(staging: Path) -> str:
    """Return why connections to the channel fail. py-rattler reports the cause only when it requests the index."""
    gateway = Gateway(client=_client(retries=0), cache_dir=staging / "index")
    try:
        await asyncio.wait_for(
            gateway.query([_channel()], ["noarch"], ["tzdata"], recursive=False), PROBE_SECONDS
        )
    except (exceptions.GatewayError, TimeoutError) as error:
        return _one_line(error)
    return ""


@dataclass
class _TimedWriter:
    """A file that records the time of its last write, to distinguish a slow download from a stalled download."""

    file: BinaryIO
    received: Callable[[int], None] | None = None
    written_at: float = field(default_factory=time.monotonic)

    def write(self, chunk: bytes) -> int:
        self.written_at = time.monotonic()
        if self.received is not None:
            self.received(len(chunk))
        return self.file.write(chunk)


async def _download(
    client: Client,
    base_url: str,
    package: Package,
    target: Path,
    stall_seconds: float,
    *,
    received: Callable[[int], None] | None = None,
) -> None:
    with target.open("wb") as file:
        writer = _TimedWriter(file, received)
        download = asyncio.create_task(download_to_writer(client, base_url + package.file, writer))
        try:
            while not download.done():
                remaining = writer.written_at + stall_seconds - time.monotonic()
                if remaining <= 0:
                    raise ProgramUnavailable(f"no data of {package.file} arrived for {stall_seconds:.0f} s")
                await asyncio.wait([download], timeout=remaining)
        finally:
            download.cancel()
    if (error := download.exception()) is not None:
        raise ProgramUnavailable(f"the download of {package.file} failed: {_one_line(error)}") from error


def _verify(package: Package, archive: Path) -> None:
    with archive.open("rb") as file:
        actual = hashlib.file_digest(file, "sha256").hexdigest()
    if actual != package.sha256:
        raise ProgramUnavailable(
            f"{package.file} was refused: its SHA-256 is {actual}, but the lock has {package.sha256}"
        )


def _one_line(error: BaseException) -> str:
    """Return an error's message on one line, without the password or token in a mirror's URL."""
    words = " ".join(str(error).replace("\nCaused by:", ":").split())
    return re.sub(r"(?<=://)[^/@\s]+(?=@)|(?<=/t/)[^/\s]+", "***", words)
