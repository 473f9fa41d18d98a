"""What the worker and the commands need as processes: logs, probes, rate limits and small helpers."""
