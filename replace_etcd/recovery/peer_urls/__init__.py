"""The update of the peer URLs of members whose pods have other names than the member list."""
