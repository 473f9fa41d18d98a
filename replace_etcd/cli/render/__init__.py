"""Formats the output of the commands: help, text and tables for people, and JSON for programs."""
