"""The cases of the workflows, by procedure."""
