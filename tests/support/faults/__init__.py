"""What the fault matrix, the explorer and the benchmarks run on, and their judge."""
