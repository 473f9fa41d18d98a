"""Formats prose so that a shell ignores it."""

import textwrap

WIDTH = 110


def remark(text: str) -> str:
    """Format a text as wrapped shell comment lines. Newlines in the text cannot end the comment."""
    lines = textwrap.wrap(" ".join(text.split()), WIDTH - 2, break_on_hyphens=False)
    return "\n".join(f"# {line}" for line in lines)
