"""What a repair of the whole etcd consists of; `decision.py` adds up the parts that the other modules find."""
