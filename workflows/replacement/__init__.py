"""The two procedures of `ReplaceEtcdReplica`, each with its steps and its rollback: `in_place.py` and `runbook.py`.

In place, the new member starts in a Pod of ours, and the StatefulSet is not edited. The vendor's runbook edits the
StatefulSet, and cordons the node. Both begin with `reservation.py`, remove the member by `removal.py`, and share
`compensations.py`. `planning.py` runs the checks that make the plan, and `rollback.py` decides between a rollback and a
wait for a person when a step fails.
"""
