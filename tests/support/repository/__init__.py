"""Reads the documents and the deployment files of this repository."""
