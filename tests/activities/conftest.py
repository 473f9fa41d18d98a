"""The fixtures of this folder."""

from tests.support.activity_bench import bench, client, cluster, control_plane, pki, world

__all__ = ["bench", "client", "cluster", "control_plane", "pki", "world"]
