"""The procedures of `RecoverEtcd`, one module for each value of `Procedure`.

Each has `examine`, which reads the volumes for the plan, and `carry_out`, which follows the approval. A step that fails
raises. `run.py` has what the procedures share, `rollback.py` what follows a failure before the point of no return, and
`holds.py` what follows a failure afterwards.
"""
