"""Reports the health of every etcd cluster that the worker may read, without the other preflight checks."""
