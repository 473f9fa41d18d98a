"""Kubernetes: the API client, the edits that a replacement makes, and functions that interpret objects."""
