"""Faults of every kind during a replacement, with real etcd."""
