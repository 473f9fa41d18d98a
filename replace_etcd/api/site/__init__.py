"""The pages for a browser: what needs a person now, each run with its buttons, the health of etcd, and the audit.

The server renders them. Their only script refreshes a page in place, and every page works without it.
"""
