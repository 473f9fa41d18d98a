"""Says why a member of etcd has failed, and whether a replacement cures the failure."""
