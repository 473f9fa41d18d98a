"""Tests of the built wheel, the deployment manifests and the installation instructions."""
