"""Transfers an etcd snapshot from a survivor, through the utility Pod, to the worker's disk."""
