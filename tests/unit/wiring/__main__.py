"""Rewrites the approved transcripts. Read their diff before you commit them."""

from collections import defaultdict

from tests.unit.wiring import runs, steps_of_recovery, steps_of_replacement
from tests.unit.wiring.transcript import FOLDER, approve

subjects = defaultdict(dict)
for case in (*steps_of_replacement.CASES, *steps_of_recovery.CASES, *runs.CASES):
    subjects[case.subject][case] = case.transcript()
for file in FOLDER.rglob("*.txt"):
    file.unlink()
for subject, transcripts in subjects.items():
    approve(subject, transcripts)
