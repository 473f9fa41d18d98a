"""Checks of etcd's members: which member has failed, why, and whether the survivors keep the quorum."""
