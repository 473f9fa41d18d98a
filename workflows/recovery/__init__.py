"""The procedures of `RecoverEtcd`: `procedures.py` has their table, and each has a module with its steps.

A step that fails raises. Before the point of no return, `rollback.py` then runs the procedure's `COMPENSATIONS`;
afterwards, `holds.py` asks people. `run.py` has the state that the procedures share.
"""
