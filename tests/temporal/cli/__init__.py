"""The command line and the worker as processes, against a Temporal server."""
