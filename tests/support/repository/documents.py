"""Extracts sections, tables and inline code from the Markdown documents."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
PAGES = sorted((ROOT / "docs").rglob("*.md"))
DOCUMENTS = [*sorted(ROOT.glob("*.md")), *PAGES]
MANUAL = [ROOT / "README.md", *PAGES]
CODE_BLOCK = re.compile(r"^```\w*\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SAMPLE = re.compile(r"^```console\n\$ ((?:\\\n|[^\n])*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
"""A command continues after a backslash."""


def page(name: str) -> str:
    """Return the text of a page in `docs/`, such as `team/helm`."""
    return (ROOT / "docs" / f"{name}.md").read_text()


def samples_of(name: str) -> dict[str, str]:
    """Return the output that a document shows, by command; `name` is its path in the repository."""
    return dict(SAMPLE.findall((ROOT / name).read_text()))


def name_of(path: Path) -> str:
    """Return the path of a document in the repository. Pages in different folders may have the same name."""
    return path.relative_to(ROOT).as_posix()


def headings(text: str) -> dict[str, str]:
    """Return each heading by the anchor that GitHub gives it."""
    titles = re.findall(r"^#+ (.*)$", without_code_blocks(text), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-"): title for title in titles}


def section(text: str, title: str) -> str:
    """Return the text under a heading, up to the next heading of the same or a higher level."""
    level = re.search(rf"^(#+) {re.escape(title)}$", text, re.MULTILINE)
    assert level is not None, f"no section {title}"
    rest = text[level.end() :]
    end = re.search(rf"^#{{1,{len(level[1])}}} ", rest, re.MULTILINE)
    return rest[: end.start()] if end else rest


def rows(text: str) -> list[list[str]]:
    """Return the cells of every table row, without the header rows."""
    tables = re.findall(r"(?:^\|.*\n?)+", text, re.MULTILINE)
    lines = [line for table in tables for line in table.splitlines()[2:]]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]


def quoted(text: str) -> list[str]:
    """Return every piece of inline code."""
    return re.findall(r"`([^`]+)`", text)


def without_code_blocks(text: str) -> str:
    """Return the text without its fenced blocks, whose comments look like headings."""
    return CODE_BLOCK.sub("", text)
