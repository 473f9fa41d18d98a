"""The restore: every member starts again as a new cluster, from the newest data that any volume still has.

`examination` reads the volumes (through `source`, `soundness` and `witness`), `usable_volumes` finds those that have
to be replaced, `renaming` finds stale peer URLs, and `ranking` chooses the source. `plan` checks the need and the loss,
and writes the plan. `source_snapshot` saves the source, and `restored_data` restores it on each volume. `part` is the
restore's part of the target, and `verdicts` has the decisions of the steps. `only_copy` lets a replacement read a
volume in the same way. The steps are in `data.py`, `workloads.py` and `cluster.py` of `activities/recovery/`, and their
order is in `workflows/recovery/restore.py`.
"""
