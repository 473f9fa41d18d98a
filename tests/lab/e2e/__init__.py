"""Whole replacements, with real etcd."""
