"""The environment in which labs need the least CPU time."""

FRUGAL = {"LAB_WRITE_SECONDS": "0.15", "GOGC": "400", "GOMAXPROCS": "1"}
"""Several labs share two cores, so what a lab consumes while its test waits decides how long the suite takes."""
