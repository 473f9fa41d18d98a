"""The two runs that act on the data which earlier runs have kept: the return to that data, and its deletion."""
