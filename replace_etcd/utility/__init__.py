"""What the utility Pod and the learner Pod share: the trials in the utility container, and whose Pod it is."""
