"""What all procedures share when they stop or add a member: the guard of a stop, and the life of a learner Pod."""
