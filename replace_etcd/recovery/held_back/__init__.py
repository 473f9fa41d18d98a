"""The start of the pods that `OrderedReady` holds back, each with its own data, in place of a restore.

`plan` selects the pods for `examine_data` (activities/recovery_data.py), and describes the procedure for the approval.
workflows/recovery/start_pods.py has the order of the steps. activities/recovery_held_back.py creates the pods, and asks
`verdicts` when the next pod may start and when etcd has settled.
"""
