"""The lab of most incidents: real etcd, and the simulated control plane, which starts sooner than the real one."""

from typing import Any

from lab.options import LabOptions
from tests.support.backends.lab import newer_etcd


def simulated(**options: Any) -> LabOptions:
    """Return options for a test whose result does not depend on Kubernetes' own controllers."""
    return newer_etcd(kubernetes="simulated", **options)
