"""The wiring between decision and effect: every activity and workflow runs here in memory, on a clock that skips waits.

A *case* is a step or a run in one situation. Its *transcript* lists what it did, in order: guards, checks of the fence,
changes, and the end. `transcripts/` has the approved transcripts, and `python -m tests.unit.wiring` rewrites them.
"""
