"""How Kubernetes behaves, on the simulated and the real control plane."""
