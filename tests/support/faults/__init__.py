"""Fault injection, the model of etcd and the judge, for the fault matrix, the explorer and the benchmarks."""
