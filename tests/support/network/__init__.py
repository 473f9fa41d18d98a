"""Loopback addresses, relays and proxies, and the check that no process contacts another machine."""
