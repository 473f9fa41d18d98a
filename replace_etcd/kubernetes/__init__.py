"""Kubernetes: the API client, the edits and Pods of a run, its record with the fence, and views of objects."""
