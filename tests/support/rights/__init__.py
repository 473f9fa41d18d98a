"""Identities with limited rights, and the NetworkPolicies."""
