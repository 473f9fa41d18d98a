"""The benchmarks. `make bench` runs all of them, and `python -m benchmarks PART` runs one (docs/benchmarks.md)."""
