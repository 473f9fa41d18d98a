"""Tests that need a Temporal server. The activities are scripted, and there is no cluster."""
