"""Temporal servers, and what an operator does to a run."""
