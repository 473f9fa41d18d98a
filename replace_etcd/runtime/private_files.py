"""Keeps other users of the machine out of our files, which describe a cluster and can have its data."""

import os
import stat
from contextlib import suppress
from pathlib import Path

UMASK = 0o077
"""Every process of ours has this mask, and passes it on to the programs that it starts."""
PRIVATE_FILE, PRIVATE_FOLDER = 0o600, 0o700


def close_to_others(path: Path) -> None:
    """Take from others what the usual umask has granted them on an existing file or directory of this user.

    A group that may write keeps its access: somebody has shared the file on purpose, as `fsGroup` does with a volume.
    """
    with suppress(OSError):  # it does not exist, or its file system is read-only or has no modes
        found = path.stat()
        granted = stat.S_IRWXO if found.st_mode & stat.S_IWGRP else UMASK
        if found.st_mode & granted and hasattr(os, "geteuid") and found.st_uid == os.geteuid():
            path.chmod(stat.S_IMODE(found.st_mode) & ~granted)
