"""Connections to Temporal and to the API server: identities and proxies."""
