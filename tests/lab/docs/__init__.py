"""Tests of the manual that run the real commands."""
