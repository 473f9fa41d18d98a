"""The checks that run before a replacement changes anything."""
