"""The changes that a replacement makes to existing objects, and how each change is reverted."""
