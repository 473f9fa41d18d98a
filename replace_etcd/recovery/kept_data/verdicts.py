"""The decision that precedes the deletion of kept data, the old data that a run has moved aside. No I/O."""

from collections.abc import Mapping, Sequence

from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.recovery.answers import with_quorum


def must_all_serve(pods: Sequence[str], statuses: Mapping[str, MemberStatus]) -> None:
    """Raise unless the members of all these pods follow one leader: a failed member may need the old data."""
    serving = with_quorum(statuses)
    if others := [pod for pod in pods if pod not in serving]:
        raise PreconditionFailed(f"the old data is still needed, because {', '.join(others)} is not healthy")
