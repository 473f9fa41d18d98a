"""Values and fake clusters for tests that need no API server."""
