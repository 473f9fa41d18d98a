"""Tests that need neither Temporal nor a cluster: pure parts, stored files, and documents against code."""
