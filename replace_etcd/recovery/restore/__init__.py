"""The restore: examines the data on the volumes, and chooses what every member is restored from."""
