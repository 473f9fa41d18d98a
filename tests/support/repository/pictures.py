"""Stores in each screenshot which version it shows, so that a test notices the picture of another release."""

import re
import struct
import zlib

from replace_etcd import __version__
from tests.support.repository.documents import ROOT

IMAGES = ROOT / "docs" / "images"
AFTER_HEADER = 33
"""A PNG file begins with a signature of 8 bytes and the chunk IHDR."""
LABEL = b"tEXtSoftware\0replace-etcd "


def stamped(png: bytes, version: str) -> bytes:
    """Return the picture with a text chunk that names the version."""
    chunk = LABEL + version.encode()
    framed = struct.pack(">I", len(chunk) - len(b"tEXt")) + chunk + struct.pack(">I", zlib.crc32(chunk))
    return png[:AFTER_HEADER] + framed + png[AFTER_HEADER:]


def version_of(png: bytes) -> str | None:
    """Return the version that has taken a picture; None if the picture names none."""
    (length,) = struct.unpack_from(">I", png, AFTER_HEADER)
    found = re.fullmatch(re.escape(LABEL) + b"(.+)", png[AFTER_HEADER + 4 : AFTER_HEADER + 8 + length])
    return found[1].decode() if found else None


def save(name: str, png: bytes) -> None:
    """Write a screenshot of this version into docs/images/."""
    (IMAGES / name).write_bytes(stamped(png, __version__))
