"""Tests that need the lab or a part of it: a control plane, real etcd, or simulated nodes."""
