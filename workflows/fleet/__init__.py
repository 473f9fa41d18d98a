"""The parts of `ReplaceFailedReplicas`: one approval for all replicas, and a child workflow for each replica."""
