"""Checks of access: the worker's rights, etcd's certificates, and the identity that administers etcd."""
