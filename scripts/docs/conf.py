"""Sphinx's configuration for `make docs`.

The source is the checkout itself, so a link means the same on the site as on GitHub. The pages have no syntax of
Sphinx: the navigation is appended to the README while the README is read.
"""

import runpy
from pathlib import Path
from typing import Any


def pages(folder: str, names: str) -> list[str]:
    """Return Sphinx's names for pages of one folder in docs/."""
    return [f"docs/{folder}/{name}" for name in names.split()]


# The build fails for a page that is missing here.
NAVIGATION = {
    "Start": pages("start", "install tutorial local-mode"),
    "Symptoms": pages(
        "symptoms",
        """
        diagnose member-crashes member-cannot-start node-is-dead volume-is-failing out-of-memory
        quorum-is-lost all-data-is-lost database-is-full etcd-is-slow members-disagree
        bad-template-change no-member-finds-data members-have-left replicas-were-changed pods-are-held-back
        etcd-was-renamed wrong-password
        run-was-refused run-is-held run-must-stop-or-continue recovery-has-failed temporal-is-lost defect
        """,
    ),
    "For a team": pages(
        "team",
        """
        install temporal helm kustomize compose permissions restricted-clusters
        temporal-clients api alerts audit monitoring gitops threat-model
        """,
    ),
    "Concepts": pages("concepts", "runbook in-place checks approval snapshot recovery repairs"),
    "Reference": [
        *pages(
            "reference",
            "commands settings routes contract supported diagnosis connections holds audit-events glossary",
        ),
        "CHANGELOG",
    ],
    "Contributors": [
        "CONTRIBUTING",
        *pages(
            "contributors", "architecture safety fencing extending tests lab evidence benchmarks never-run"
        ),
    ],
}

project = "replace-etcd"
release = runpy.run_path(str(Path(__file__).parents[2] / "replace_etcd/version.py"))["__version__"]
root_doc = "README"
include_patterns = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "docs/**"]
exclude_patterns = [".*", "site"]

extensions = ["myst_parser"]
myst_enable_extensions = ["html_image", "strikethrough"]
myst_heading_anchors = 6
smartquotes = False  # they would turn the two hyphens of a flag into a dash
highlight_language = "text"
suppress_warnings = ["misc.highlighting_failure"]  # an example with a placeholder is not valid JSON

html_theme = "furo"
html_title = f"{project} {release}"
html_static_path = ["static"]
html_css_files = ["manual.css"]
html_copy_source = False
html_show_copyright = False
html_use_index = False


def append_navigation(_app: object, name: str, source: list[str]) -> None:
    """Give the home page one hidden table of contents for each part of the manual."""
    if name == root_doc:
        for part, names in NAVIGATION.items():
            source[0] += "\n".join(["\n\n```{toctree}", ":hidden:", f":caption: {part}", "", *names, "```\n"])


def setup(app: Any) -> None:
    """Register with Sphinx, which only the environment of `make docs` has."""
    app.connect("source-read", append_navigation)
