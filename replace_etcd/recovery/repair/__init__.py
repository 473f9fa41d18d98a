"""The repair of an etcd whose data is sound: change the pod template, restart members, and free a full database.

The diagnosis derives the `Repair` (models/repair.py). `plan` checks it and describes it for the approval, and `memory`
finds a memory limit that fits; membership/planned_repair.py makes the trials for both. workflows/recovery/repair.py has
the order of the steps, which are in activities/repair_template.py, repair_restarts.py and repair_space.py; only
`examine_repair` is in recovery_plan.py. A step reads the members with `state`, and decides with `verdicts`. Pods are
deleted by membership/repair_rollout.py, which lies beside the check that precedes every stop of a member.
`earlier_data` judges the search of the volumes, which is the step `search_for_earlier_data` in recovery_data.py.
"""
