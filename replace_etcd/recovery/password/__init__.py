"""The change of root's password to the password that the pods have."""
