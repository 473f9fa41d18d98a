"""Checks of access: the worker's permissions, etcd's certificates, and the identity that administers etcd."""
