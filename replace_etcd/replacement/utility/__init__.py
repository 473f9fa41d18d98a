"""What the utility Pod and the learner Pod share: the trials in the utility container, and the Pod's ownership."""
