"""The two repairs of an etcd with sound data: a change of the pod template, and room in a full database."""
