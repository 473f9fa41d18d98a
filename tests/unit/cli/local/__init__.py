"""The files of local mode."""
