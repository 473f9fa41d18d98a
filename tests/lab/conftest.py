"""The fixtures of this folder."""

from tests.support.lab.control_plane import client, control_plane, kubelet, pki, world

__all__ = ["client", "control_plane", "kubelet", "pki", "world"]
