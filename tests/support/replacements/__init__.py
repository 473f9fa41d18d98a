"""Incidents during a replacement, and what must hold after it."""
