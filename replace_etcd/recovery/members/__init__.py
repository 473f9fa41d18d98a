"""The addition of members that have left an etcd which still has its quorum."""
