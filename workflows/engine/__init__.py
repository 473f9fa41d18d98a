"""What the workflows share: running steps and rollbacks, questions to people, holds, reports and the audit.

The engine knows only that a run has a point of no return. `replacement/` and `recovery/` know what a run acts on.
"""
