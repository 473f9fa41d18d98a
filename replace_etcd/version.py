"""The only source of the version. A test checks the files that have to repeat it."""

__version__ = "0.11.0"
