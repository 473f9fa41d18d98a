"""The procedures of `RecoverEtcd`: `procedures.py` has their table, and each has a module with its steps.

A step that fails raises. `run.py` has what the procedures share, `rollback.py` what follows a failure before the point
of no return, and `holds.py` what follows a failure afterwards.
"""
