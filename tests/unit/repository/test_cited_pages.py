"""Every page of the manual that a message, a comment or a deployment file names exists, with the cited part.

A citation is the page's path in the repository. `#anchor` may follow, and then `, rule 3` or `, steps 3 and 8` for the
items of a numbered list.
"""

import re
import subprocess

import pytest

from tests.support.repository.documents import ROOT, headings, section

LINE_BREAK = r"\s+(?:# )?"
CITATION = re.compile(
    r"(?<![\w/-])(?:\.\./)*(?P<path>docs/[\w/-]+\.md)(?:#(?P<anchor>[\w-]+))?"
    rf"(?:,{LINE_BREAK}(?:(?:rule|step)s?{LINE_BREAK}(?P<items>\d+(?:\s+(?:and|to)\s+\d+)?)|(?P<prose>[A-Z\d]\w*)))?"
)
FENCING = "docs/contributors/fencing.md"


def problem_of(citation):
    """Say what is wrong with a citation; None if the reader finds what it names."""
    if not (ROOT / citation["path"]).is_file():
        return "there is no such page"
    text = (ROOT / citation["path"]).read_text()
    if anchor := citation["anchor"]:
        if anchor not in headings(text):
            return "there is no such heading"
        text = section(text, headings(text)[anchor])
    if citation["prose"]:
        return "cite a heading by its anchor, and a number as a rule or a step"
    numbered = re.findall(r"^(\d+)\. ", text, re.MULTILINE)
    if any(numbered.count(number) != 1 for number in re.findall(r"\d+", citation["items"] or "")):
        return "there is not exactly one item with that number"
    return None


@pytest.mark.needs("git")
def test_every_cited_page_exists():
    command = ["git", "grep", "-I", "--files-with-matches", "--fixed-strings", ".md"]
    files = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    citations = [(file, found) for file in files for found in CITATION.finditer((ROOT / file).read_text())]
    assert {"replace_etcd", "workflows", "deploy"} <= {file.partition("/")[0] for file, _ in citations}
    wrong = [f"{file}: {found[0]}: {why}" for file, found in citations if (why := problem_of(found))]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "wrong",
    [
        FENCING.replace("fencing", "fences"),
        f"{FENCING}#no-such-heading",
        f"{FENCING}, rules 1 and 99",
        f"{FENCING},\n# rule 99",
        f"{FENCING}, Fencing",
    ],
)
def test_wrong_citation_is_found(wrong):
    assert problem_of(CITATION.search(f"({wrong})"))
