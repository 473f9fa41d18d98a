"""The one rule for the time limit of a command that reads a database, and shows no progress meanwhile."""

SLOWEST_READ = 5 * 10**6
"""Bytes in a second. A database that is not cached is read page by page, from a disk that also serves etcd."""


def seconds_to_read(size: int) -> int:
    """Return the seconds to add to a time limit for reading `size` bytes."""
    return size // SLOWEST_READ
