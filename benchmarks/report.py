"""Writes the generated figures into docs/contributors/benchmarks.md and the README."""

import json
from pathlib import Path

from benchmarks import tables
from benchmarks.models import DIRTY, RESULTS
from benchmarks.say import say

README = Path(__file__).parent.parent / "README.md"


def require_clean_commits(results: Path) -> None:
    """Exit if a result was measured with uncommitted changes, because nobody could reproduce its figures."""
    commits = {
        file.name: json.loads(file.read_text()).get("machine", {}).get("commit", "")
        for file in sorted(results.glob("*.json"))
    }
    if dirty := [f"{name} ({commit})" for name, commit in commits.items() if commit.endswith(DIRTY)]:
        raise SystemExit(
            f"No report was written. These results were measured with uncommitted changes: {', '.join(dirty)}.\n"
            "Commit the changes and repeat these benchmarks; docs/contributors/benchmarks.md has the commands."
        )


def run() -> None:
    """Regenerate the figures from the results."""
    require_clean_commits(RESULTS)
    blocks = tables.blocks()
    for document in (tables.DOCUMENT, README):
        document.write_text(tables.fill(document.read_text(), blocks))
        say(f"written: {document}")
