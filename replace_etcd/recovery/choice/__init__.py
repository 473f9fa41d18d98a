"""Examines the data on the volumes, and chooses what is restored."""
