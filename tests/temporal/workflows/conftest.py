"""The fixtures of this folder."""

from tests.support.scripted_worker import script, scripted

__all__ = ["script", "scripted"]
