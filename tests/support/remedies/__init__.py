"""Runs `diagnose`, and the commands that the product prints."""
