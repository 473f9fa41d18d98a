"""A container as the kubelet reports it."""

from replace_etcd.kubernetes.objects.container import Resources
from replace_etcd.kubernetes.objects.view import View, exists, flag, number, one, optional, raw, text, time


class Waiting(View):
    """Why a container does not run yet."""

    reason = text("reason")
    message = text("message")


class Termination(View):
    """How a run of a container has ended."""

    reason = text("reason")
    message = text("message")
    exit_code = optional(int, "exitCode")
    started_at = time("startedAt")
    finish_timestamp = text("finishedAt")
    finished_at = time("finishedAt")


class ContainerStatus(View):
    """A container's status. Use it instead of the pod's phase, which is `Running` in a crash loop too."""

    name = text("name")
    image = text("image")
    image_id = text("imageID")
    restarts = number("restartCount")
    is_ready = flag("ready")
    has_passed_startup = optional(bool, "started")
    user = optional(int, "user.linux.uid")
    resources = one(Resources, "resources")
    """The values that are in effect, which a resize in place may not have changed yet."""
    state = raw("state")
    is_running = exists("state.running")
    running_since = time("state.running.startedAt")
    is_waiting = exists("state.waiting")
    waiting = one(Waiting, "state.waiting")
    has_terminated = exists("state.terminated")
    terminated = one(Termination, "state.terminated")
    has_previous_state = flag("lastState")
    previous_termination = one(Termination, "lastState.terminated")

    @property
    def last_termination(self) -> Termination:
        """How the container has last ended; empty if it has never ended."""
        return self.terminated or self.previous_termination
