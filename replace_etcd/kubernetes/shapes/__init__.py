"""Reads a StatefulSet: which product it belongs to, and how its etcd is configured."""
