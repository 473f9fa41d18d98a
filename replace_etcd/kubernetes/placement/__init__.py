"""Whether a pod fits a node, and whether a claim can be bound to a volume."""
