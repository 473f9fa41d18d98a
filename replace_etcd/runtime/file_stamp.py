"""Tells whether a file that is read again and again has changed since."""

from pathlib import Path


def file_stamp(path: Path) -> tuple[int, ...]:
    """Return what differs as soon as somebody has written or replaced the file; empty if there is none."""
    try:
        seen = path.stat()
    except OSError:
        return ()
    return (seen.st_ino, seen.st_mtime_ns, seen.st_size)
