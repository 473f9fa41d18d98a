"""The HTTP API for incident tooling: starts, shows and answers replacements, and turns alerts into plans.

The API is a client of Temporal and of the audit database, and never contacts Kubernetes. Its dependencies are installed
with the extra `api`; docs/team/api.md is the guide.
"""
