"""Everything about etcd itself: running `etcdctl`, health, quorum, membership changes, and snapshots."""
