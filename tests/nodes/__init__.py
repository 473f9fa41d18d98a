"""Situations on real kubelets: `make test-nodes`."""
