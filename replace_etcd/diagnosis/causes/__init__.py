"""Finds why an etcd or a member fails. `table.py` lists the causes; a *sign* is the function that detects a cause."""
