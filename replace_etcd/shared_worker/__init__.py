"""Checks of our own installation: its permissions and its settings."""
