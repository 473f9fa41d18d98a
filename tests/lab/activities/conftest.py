"""The fixtures of this folder."""

from tests.support.activity_harness import client, cluster, control_plane, harness, pki, scratch

__all__ = ["client", "cluster", "control_plane", "harness", "pki", "scratch"]
