"""For tests on the lab's control planes and nodes."""
