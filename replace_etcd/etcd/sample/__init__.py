"""Compares members whose database is too large for a hash, by evidence that blocks no client."""
