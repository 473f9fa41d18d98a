"""Reads an etcd and its surroundings into one immutable value. Nothing here judges or changes anything."""
