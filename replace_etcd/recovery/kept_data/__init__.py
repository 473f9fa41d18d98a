"""The two runs that act on the old data that earlier runs have kept: `--undo` returns to it, or a run deletes it.

`plan` checks the listings of the volumes and writes both plans, and `verdicts` decides whether the data may still be
deleted. The target has the `token` that names the recovery to undo, or the directories `to_delete`. The steps are
`find_kept_data`, `switch_data` and `delete_kept_data` in `activities/recovery_data.py`, and their order is in
`workflows/recovery/undo.py` and `delete.py`.
"""
