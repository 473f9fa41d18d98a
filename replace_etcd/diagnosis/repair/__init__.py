"""Plans a repair of the whole etcd. Each module finds one part of the repair, and `decision.py` merges the parts."""
