"""Checks of the failed member's claim and volume."""
