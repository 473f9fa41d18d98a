"""Checks of the pods that a replacement evicts or creates."""
