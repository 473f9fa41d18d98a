"""The benchmarks. `make bench` runs all of them, and `python -m benchmarks PART` runs one.

docs/contributors/benchmarks.md has the methods and the figures.
"""
