"""Audit stores on both databases, and events to fill them with."""
