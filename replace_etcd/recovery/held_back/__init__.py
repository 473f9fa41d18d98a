"""The start of the pods that `OrderedReady` holds back, each with its own data."""
