"""Each hold in docs/when-it-stops.md names a test that exists."""

import re

from tests.support.documents import ROOT, page, rows, section


def test_each_hold_names_an_existing_test():
    sources = (path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))
    tests = {name for source in sources for name in re.findall(r"def (test_\w+)", source)}
    named = {row[-1].strip("`") for row in rows(section(page("when-it-stops"), "Every hold"))}
    assert named
    assert named - tests - {"the same"} == set()
