"""The change of root's password in etcd to the password that the Secret has. Nothing is restored.

`plan.py` decides whether the password is tried, chooses how to set it, and writes the checks and the plan. `logins.py`
tries the logins, and `verdicts.py` has the decisions that the activities make from the answers. `maintenance.py` runs a
stopped member in a Pod of ours, for the case that no pod can log in. The activities are in
`activities/recovery/password.py`, and `workflows/recovery/set_password.py` has their order.
"""
