"""What every procedure shares when it changes who serves: the guard of a stop, and the life of a learner Pod."""
