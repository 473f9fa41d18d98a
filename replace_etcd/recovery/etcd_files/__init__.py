"""The formats of etcd's files: the log, the database, and the replays that combine them."""
