"""The record of a replacement: a ConfigMap that is its lock, its fence, and the instructions for finishing by hand."""
