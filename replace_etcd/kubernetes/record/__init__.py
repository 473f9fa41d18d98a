"""The record, and what depends on it: the fence, the instructions for a person, and the Events."""
