"""Trials, for what no object shows: dry runs, probes, waits, and short-lived Pods. A trial leaves nothing behind."""
