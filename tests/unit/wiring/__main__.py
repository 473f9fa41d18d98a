"""Rewrites the approved transcripts. Read their diff before you commit them."""

from collections import defaultdict

from tests.unit.wiring.cases import RUNS, STEPS
from tests.unit.wiring.transcript import FOLDER, approve

subjects = defaultdict(dict)
for case in (*STEPS, *RUNS):
    subjects[case.subject][case] = case.transcript()
for file in FOLDER.rglob("*.txt"):
    file.unlink()
for subject, transcripts in subjects.items():
    approve(subject, transcripts)
