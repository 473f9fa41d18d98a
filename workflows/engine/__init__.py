"""What the workflows share: running steps and rollbacks, questions to people, holds, reports and the audit.

A *run* is one execution of a workflow, and its *steps* are idempotent activities. The engine knows only that a run has
a point of no return. Before that point, a failed step leads to a rollback; afterwards the run *holds*, which means that
it waits for a person. What a run acts on is known to `replacement/` and `recovery/`.
"""
