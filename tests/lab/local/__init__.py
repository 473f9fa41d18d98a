"""Local mode: commands that bring their own Temporal server and worker."""
