"""The objects, the answers and the variations from which the cases are built."""
