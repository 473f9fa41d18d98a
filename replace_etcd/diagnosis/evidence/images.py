"""Compares the etcd releases of images, and finds an image of the release that has written a member's data. No I/O."""

import re
from collections.abc import Sequence

from replace_etcd.kubernetes.shapes.charts import Image

_RELEASE_OF_DATA = re.compile(
    r'"determined-cluster-version": ?"(\d+\.\d+)|lower than determined cluster version: (\d+\.\d+)'
    r'|version \\?"(\d+\.\d+)\.\d+\\?" is not supported'
)
_RELEASE_IN_TAG = re.compile(r"v?(\d+\.\d+)")


def release_of_data(log: str) -> str:
    """Return the minor release that has written the data, as etcd names it when it refuses that data."""
    found = _RELEASE_OF_DATA.search(log)
    return next(filter(None, found.groups())) if found else ""


def image_for_data(failing: str, release: str, have_run: Sequence[str], on_node: Sequence[str]) -> str | None:
    """Return an image of `release` that this etcd has run or its node has; else a former image of unknown release."""
    others = [each for each in have_run if each != failing]
    repository = Image.of(failing).repository
    cached = [each for each in on_node if Image.of(each).repository == repository]
    matching = [each for each in (*others, *cached) if release and _release_of(each) == release]
    not_known = [each for each in others if not (release and _release_of(each))]
    return next(iter([*matching, *not_known]), None)


def exact_release(image: str) -> str:
    """Return the patch release that an image's tag names; empty for a tag such as `3.5` or `latest`."""
    found = re.match(r"v?(\d+\.\d+\.\d+)", Image.of(image).tag)
    return found[1] if found else ""


def is_same_release(one: str, other: str) -> bool:
    """Whether two images name one release, in any repository."""
    digest, other_digest = one.partition("@")[2], other.partition("@")[2]
    if digest and digest == other_digest:
        return True
    if exact_release(one):
        return exact_release(one) == exact_release(other)
    return (Image.of(one).tag, digest) == (Image.of(other).tag, other_digest)


def is_downgrade(running: str, image: str) -> bool:
    """Whether the tags show an older minor release, which does not open the data."""
    before, after = ([*map(int, re.findall(r"\d+", _release_of(name)))] for name in (running, image))
    return bool(after) and after < before


def _release_of(image: str) -> str:
    found = _RELEASE_IN_TAG.match(Image.of(image).tag)
    return found[1] if found else ""
