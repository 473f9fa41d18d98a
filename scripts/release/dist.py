"""Builds the files of a release for `make dist`: the source archive, the wheel, the chart, and their checksums."""

import argparse
import hashlib
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from replace_etcd.runtime.programs import Program, ProgramUnavailable, installed
from replace_etcd.version import __version__

ROOT = Path(__file__).parents[2]
LOCAL_IMAGE = "replace-etcd"
IMAGE_WITHOUT_TAG = re.compile(r"([a-z0-9.-]+(:\d+)?/)?[a-z0-9][a-z0-9._/-]*")
WORKLOADS = ("kubernetes/worker.yaml", "kubernetes/api/api.yaml")


def build_packages(folder: Path) -> tuple[Path, Path]:
    """Build the source archive, and then the wheel from that archive, with the locked backend. Return both."""
    options = ["--quiet", "--offline", "--no-cache", "--no-build-isolation", "--no-create-gitignore"]
    command = [sys.executable, "-m", "uv", "build", *options, "--python", sys.executable]
    subprocess.run([*command, "--out-dir", folder, ROOT], check=True)
    stem = f"replace_etcd-{__version__}"
    return folder / f"{stem}.tar.gz", folder / f"{stem}-py3-none-any.whl"


def package_chart(folder: Path, image: str) -> Path:
    """Package the chart, with this image as its default.

    The image goes into the manifests and not into values.yaml, because `helm upgrade --reuse-values` keeps the
    earlier chart's values, and would therefore keep the earlier image.
    """
    with tempfile.TemporaryDirectory() as temporary:
        chart = shutil.copytree(ROOT / "deploy/helm", Path(temporary, "chart"))
        local = f"image: {LOCAL_IMAGE}:{__version__}\n"
        for name in WORKLOADS:
            text = (chart / name).read_text()
            if local not in text:
                sys.exit(f"deploy/helm/{name} does not name the image of version {__version__}")
            (chart / name).write_text(text.replace(local, f"image: {image}:{__version__}\n"))
        command = [helm(), "package", str(chart), "--destination", temporary]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        (packaged,) = Path(temporary).glob("*.tgz")
        return Path(shutil.copy(packaged, folder))


def helm() -> str:
    """Return the pinned Helm, else the Helm on PATH."""
    try:
        return str(installed(Program.HELM) / "helm")
    except ProgramUnavailable as error:
        return shutil.which("helm") or sys.exit(f"Install Helm, which packages the chart: {error}")


def write_checksums(folder: Path, files: list[Path]) -> Path:
    """Write the file that `sha256sum --check` reads."""
    lines = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files]
    checksums = folder / "SHA256SUMS"
    checksums.write_text("".join(lines))
    return checksums


def main(arguments: list[str] | None = None) -> None:
    """Run the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--image", default=LOCAL_IMAGE, help="the image that the chart names, without a tag")
    options = parser.parse_args(arguments)
    if not IMAGE_WITHOUT_TAG.fullmatch(options.image):
        parser.error(f"name the image in lower case, and without a tag: {options.image}")
    options.folder.mkdir(parents=True, exist_ok=True)
    files = [package_chart(options.folder, options.image), *build_packages(options.folder)]
    checksums = write_checksums(options.folder, files)
    sys.stdout.writelines(f"{file}\n" for file in [*files, checksums])


if __name__ == "__main__":
    main()
