"""Situations on real kubelets."""
