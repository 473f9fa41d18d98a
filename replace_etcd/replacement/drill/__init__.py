"""The drill: all that a replacement does before it stops a pod, tried on a healthy etcd.

`members.py` runs the preflight for each member, then `edits.py` and `pods.py`. They call a replacement's own code,
with the client of `cluster.py`, which cannot change etcd's objects.
"""
