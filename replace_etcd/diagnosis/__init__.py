"""Determines why an etcd member has failed, and whether a replacement cures the failure."""
