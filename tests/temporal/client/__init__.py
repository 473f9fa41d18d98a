"""Runs, connections and task queues, against a Temporal server."""
