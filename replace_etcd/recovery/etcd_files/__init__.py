"""The formats of etcd's files: the log, the database, and the ways to combine them."""
