"""The procedures of `RecoverEtcd`: `procedure.py` has every step in order, and `run.py` what the steps share."""
