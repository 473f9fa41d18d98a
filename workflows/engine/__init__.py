"""What the workflows share: running steps and rollbacks, questions to people, holds, reports and the audit.

The engine knows that a run has a point of no return. What a run acts on is known to `replacement/` and `recovery/`.
"""
