"""The HTTP API with an admin cluster behind it."""
