"""Detects whether a file has changed since it was last read."""

from pathlib import Path


def file_stamp(path: Path) -> tuple[int, ...]:
    """Return a value that changes whenever the file is written or replaced; empty if the file does not exist."""
    try:
        seen = path.stat()
    except OSError:
        return ()
    return (seen.st_ino, seen.st_mtime_ns, seen.st_size)
