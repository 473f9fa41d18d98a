"""Released names and values of a newer release, in running workflows."""
