"""Writes the generated tables and the timeline picture into docs/benchmarks.md and the README."""

from __future__ import annotations

import json
from pathlib import Path

from benchmarks import drawing, tables
from benchmarks.models import DIRTY, RESULTS, Replacements
from benchmarks.say import say

README = Path(__file__).parent.parent / "README.md"
ALTERNATIVE_TEXT = "One replacement by hand and by replace-etcd, on one time axis"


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
    """Regenerate the picture and the tables from the stored results."""
    require_clean_commits(RESULTS)
    picture = drawing.write(Replacements.model_validate_json((RESULTS / "replacement.json").read_text()))
    say(f"written: {picture}")
    blocks = tables.blocks()
    for document in (tables.DOCUMENT, README):
        timeline = f"![{ALTERNATIVE_TEXT}]({picture.relative_to(document.parent)})"
        document.write_text(tables.fill(document.read_text(), blocks | {"timeline": timeline}))
        say(f"written: {document}")
