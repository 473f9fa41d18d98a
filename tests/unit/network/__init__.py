"""The plugin that keeps a test on loopback."""
