"""The source files of the repository."""

from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[3]
PRODUCT = ("replace_etcd", "activities", "workflows")


@cache
def sources(*folders):
    paths = sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py"))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}
