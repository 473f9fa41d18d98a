"""The smallest file that bbolt opens: two meta pages, a free list, and a root without a bucket."""

import struct

PAGE = 4096
LEAF, META, FREE_LIST = 2, 4, 16


def empty_database():
    pages = [(META, _meta(0)), (META, _meta(1)), (FREE_LIST, b""), (LEAF, b"")]
    return b"".join(
        (struct.pack("<QH6x", number, kind) + body).ljust(PAGE, b"\0")
        for number, (kind, body) in enumerate(pages)
    )


def _meta(transaction):
    fields = struct.pack("<III4xQ8xQQQ", 0xED0CDAED, 2, PAGE, 3, 2, 4, transaction)
    checksum = 0xCBF29CE484222325
    for byte in fields:
        checksum = (checksum ^ byte) * 0x100000001B3 % 2**64
    return fields + struct.pack("<Q", checksum)
