"""Reads a text file as people save it: Notepad adds a byte-order mark, and PowerShell's `>` writes UTF-16."""

import codecs
from pathlib import Path

_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32",  # before UTF-16, whose mark is its beginning
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}


class NotText(OSError):
    """The file is not in an encoding that can be recognised."""


def encoding_of(content: bytes) -> str:
    """The encoding that the byte-order mark names; without a mark, UTF-8."""
    return next((name for mark, name in _MARKS.items() if content.startswith(mark)), "utf-8-sig")


def read_text(path: Path) -> str:
    """Return the file's text with Unix line ends; raise `OSError` if the file cannot be read or decoded."""
    content = path.read_bytes()
    try:
        text = content.decode(encoding_of(content))
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise NotText(None, f"line {line} is not UTF-8; save the file as UTF-8", str(path)) from None
    if "\0" in text:
        raise NotText(None, "it is binary, or UTF-16 without a byte-order mark; save it as UTF-8", str(path))
    return text.replace("\r\n", "\n").replace("\r", "\n")
