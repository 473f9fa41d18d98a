"""Temporal's Web UI, tested in a browser."""
