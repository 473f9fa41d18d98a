"""The fault matrix of a recovery: `cells` has the table, `director` runs cells on a lab, and `judge` has the promise.

A recovery moves etcd's files, which the model of etcd does not have. So every cell runs on a lab with real etcd.
"""
