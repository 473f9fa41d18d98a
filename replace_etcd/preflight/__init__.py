"""The checks that run before a replacement changes anything. `plan.py` is the place to begin.

`stages/` observes and calls the checks in order, and `trials/` tries what no object shows. Every check is a pure
function of the values in `facts.py`, and returns its verdicts.
"""
