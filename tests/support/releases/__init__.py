"""The files that each release has written, and the scripts that record them; see README.md."""
