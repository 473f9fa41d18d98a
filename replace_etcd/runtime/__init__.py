"""Process-level support for the worker and the commands: logs, probes, rate limits and small helpers."""
