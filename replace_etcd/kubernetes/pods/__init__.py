"""The Pods that a replacement creates, the scripts that run in them, and the state of etcd's own pods."""
