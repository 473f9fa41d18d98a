"""Compares every key of members whose database is too large for a hash, by reads that block no client."""
