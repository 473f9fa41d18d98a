"""The repair of an etcd whose data is sound: change the pod template, restart members, and free a full database.

The diagnosis derives the `Repair` (models/repair.py). `trials` completes it, and `plan` checks it and describes it for
the approval. A step reads the members with `state`, decides with `verdicts`, and deletes pods with `rollout`.
`earlier_data` judges the search of the volumes.
The order of the steps is in workflows/recovery/repair.py.
"""
