"""etcd without Kubernetes: scripted answers, members on loopback, and volumes as directories."""
