"""The file of keys that encrypt what Temporal stores.

Each line is `ID KEY`, where the key is 32 random bytes in base64. The newest key comes last.
"""

import base64
import binascii
import logging
import re
from pathlib import Path

from replace_etcd.runtime.text_file import read_text

SETTING = "REPLACE_ETCD_ENCRYPTION_KEYS_FILE"
ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,31}")
KEY_BYTES = 32
NEW_KEY = 'echo "$(date +%F) $(openssl rand -base64 32)" >>FILE'


class BadKeys(Exception):
    """The key file cannot be used; the message says why and what to do, and never contains a key."""


class KeyFile:
    """The keys of a file, which is read again when it changes; if it becomes invalid, the previous keys stay in use."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._stamp = _file_stamp(path)
        self._keys = _read(path)

    def read(self) -> dict[str, bytes]:
        """Each key by its id, the newest last."""
        stamp = _file_stamp(self._path)
        if stamp != self._stamp:
            self._stamp = stamp
            try:
                self._keys = _read(self._path)
            except BadKeys as error:
                logging.getLogger(__name__).error("%s; the previous keys stay in use", error)  # noqa: TRY400
        return self._keys


def _read(path: Path) -> dict[str, bytes]:
    try:
        lines = read_text(path).splitlines()
    except OSError as error:
        raise BadKeys(f"cannot read {path}, which {SETTING} names: {error.strerror}") from None
    keys: dict[str, bytes] = {}
    for number, line in enumerate(lines, start=1):
        if line.strip() and not line.lstrip().startswith("#"):
            key_id, key = _parse(line, f"{path}, line {number}")
            if key_id in keys:
                raise BadKeys(f"{path}, line {number}: another key has the id {key_id} already")
            keys[key_id] = key
    if not keys:
        raise BadKeys(f"{path} has no key; add one with: {NEW_KEY.replace('FILE', str(path))}")
    return keys


def _parse(line: str, where: str) -> tuple[str, bytes]:
    key_id, text = [*line.split(None, 1), ""][:2]  # a tab is accepted as the separator, too
    try:
        key = base64.b64decode(text.strip(), validate=True)
    except binascii.Error:
        key = b""
    if not ID.fullmatch(key_id) or len(key) != KEY_BYTES:
        raise BadKeys(
            f"{where}: a line is an id of up to 32 letters, digits and . _ -, and 32 bytes in base64;"
            f" add one with: {NEW_KEY}"
        )
    return key_id, key


def _file_stamp(path: Path) -> tuple[int, ...]:
    """Return a value that changes whenever the file is written or replaced; empty if the file does not exist."""
    try:
        seen = path.stat()
    except OSError:
        return ()
    return (seen.st_ino, seen.st_mtime_ns, seen.st_size)
