"""Writes the generated figures and the timeline picture into docs/benchmarks.md and the README."""

from __future__ import annotations

import json
from pathlib import Path

from benchmarks import drawing, tables
from benchmarks.models import DIRTY, RESULTS, Replacements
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
            "Commit the changes and repeat these benchmarks; docs/benchmarks.md has the commands."
        )


def run() -> None:
    """Regenerate the picture and the figures from the current results."""
    require_clean_commits(RESULTS)
    results = tables.current()
    if left_out := [file.name for file in sorted(RESULTS.glob("*.json")) if file.stem not in results]:
        say(f"left out, because they are old or name no commit: {', '.join(left_out)}")
    if tables.PICTURED in results:
        say(f"written: {drawing.write(Replacements.model_validate_json(results[tables.PICTURED]))}")
    blocks = tables.blocks(results)
    for document in (tables.DOCUMENT, README):
        document.write_text(tables.fill(document.read_text(), blocks))
        say(f"written: {document}")
