"""Everything about etcd itself: running `etcdctl`, reading a cluster's health, quorum, and membership changes."""
