"""Clients and fixtures for tests on the lab's control planes and nodes."""
