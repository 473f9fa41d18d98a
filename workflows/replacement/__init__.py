"""The two procedures of `ReplaceEtcdReplica`, each with its steps and its rollback: `in_place.py` and `runbook.py`.

Both begin with `locks.py`, remove the member by `removal.py`, and share `compensations.py`. `planning.py` makes
the plan, and `rollback.py` decides between a rollback and a hold when a step fails.
"""
