"""The health of every etcd that the worker may see, without the other checks of a plan."""
