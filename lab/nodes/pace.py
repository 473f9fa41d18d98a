"""The delays of a real node that affect the outcome of a replacement.

Without these delays a lab hides failures: a member that is started too early exits before it is reported Ready, and the
runbook as written does not lose the quorum. The delays are off while a lab starts, to save time.
"""

from dataclasses import dataclass


@dataclass
class Pace:
    """The delays of one lab, shared by its nodes; `like_a_cluster` turns them on."""

    dns: float = 0.0
    """The time until DNS resolves a new pod's address; the member's peers reject it until then."""
    notice: float = 0.0
    """The time until a node notices that a container has started; a container that exits sooner is never Ready."""
    restart: float = 0.0
    """The minimum time before an exited container is restarted, even on the first restart."""
    initial_delay: float = 0.0
    """The fraction of a startup or readiness probe's initial delay that the lab waits."""
    tear_down: float = 0.0
    """The time from the exit of a pod's containers to the deletion of the Pod, spent on volumes and cgroups."""

    def without_delays(self) -> None:
        """Turn the delays off again, while a new user cluster starts."""
        self.dns = self.notice = self.restart = self.initial_delay = self.tear_down = 0.0

    def like_a_cluster(self) -> None:
        """Set the delays to about the values measured on three nodes with kubelet and containerd."""
        self.dns, self.notice, self.restart, self.tear_down = 1.4, 0.5, 1.4, 0.5
        self.initial_delay = 0.1  # as short as the delays of a crash loop
