"""Checks that no process started by the demo or the tests contacts another machine."""
