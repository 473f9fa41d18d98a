"""The code with which all procedures stop or add a member: the guard before a stop, and the learner Pod's life."""
