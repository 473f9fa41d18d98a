"""The HTTP API, against a Temporal server."""
