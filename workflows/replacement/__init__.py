"""The procedures of `ReplaceEtcdReplica`. `runbook.py` is the main procedure, and calls the others."""
