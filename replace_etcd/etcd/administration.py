"""Sends a command that changes etcd from a member's own pod, and as root only if etcd denies it there."""

from typing import cast

from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.etcdctl import denial_in
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.edits.patches import ChangePermit
from replace_etcd.models.recovery import Target


def as_pods[AnyTarget: Target](target: AnyTarget) -> AnyTarget:
    """Return the target without root's Secret, so that `etcdctl` runs in a member's own pod."""
    return cast("AnyTarget", target.model_copy(update={"client_secret": "", "client_password_key": ""}))


async def administer(
    etcd: EtcdClient,
    permit: ChangePermit,
    target: Target,
    pod: str,
    words: list[str],
    *,
    seconds: float | None = None,
) -> CommandResult:
    """Run `etcdctl` in the pod; if etcd denies it and the target has root's Secret, run it again as root."""
    for place in (as_pods(target), *([target] if target.client_secret else [])):
        await permit.check_before_change()
        answer = await etcd.run(place, pod, words, seconds=seconds)
        if denial_in(answer.stderr) or not answer.exit_code:
            permit.settled()
        if not denial_in(answer.stderr):
            break
    return answer
