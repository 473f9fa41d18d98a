"""The lab's simulated nodes, which stand in for the kubelet, containerd, the CNI plug-in and the cluster DNS.

Only images.py is specific to etcd. A pod is a network namespace, and a container is a process in its own namespaces;
`plain` does without both. The node agent reports only through the Kubernetes API, so it works the same with the real
and the simulated API server.
"""
