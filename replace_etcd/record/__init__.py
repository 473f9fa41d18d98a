"""The record, and what depends on it: the fence, the instructions for finishing by hand, and the Events."""
