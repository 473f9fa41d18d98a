"""The Dockerfile's commands install the distribution. No container engine builds the image here."""

from pathlib import Path

import pytest

from replace_etcd import __version__
from tests.support.repository import dockerfile

INSTALLED = 'from importlib.metadata import version; print(version("replace-etcd"))'
IMPORTS = "import worker, replace_etcd.api.server, replace_etcd.monitoring.traces, psycopg"


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
def test_the_image_knows_its_version_and_has_the_command(tmp_path: Path) -> None:
    image = dockerfile.build(tmp_path)
    assert image.run(f"python -c '{IMPORTS}; {INSTALLED}'") == f"{__version__}\n"
    assert "doctor" in image.run("replace-etcd --help")
    assert (image.workdir / "worker.py").is_file()
    assert list((image.packages / "workflows").rglob("*.pyc"))
    assert not (image.packages / "hatchling").exists()
    assert not (image.packages / "replace_etcd/extras/lab").exists()
