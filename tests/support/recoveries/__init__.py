"""Incidents that need a recovery, and what must hold after it."""
