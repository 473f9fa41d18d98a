"""Nodes with the real kubelet, kube-proxy and containerd, for behaviour that the lab's node agent cannot simulate.

Only a real node runs out of memory, fails to pull an image, or enforces a security context. Each node has its own
network, mount, UTS and cgroup namespace inside the lab's namespaces, so the nodes need root and end with the lab.
"""
