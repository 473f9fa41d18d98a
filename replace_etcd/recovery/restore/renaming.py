"""Reads the member list for the examination, and decides whether a restore has to give the members new peer URLs.

etcd dials the peer URLs that are stored in its data. They are *stale* if the pods have other addresses now, as after
the volumes were copied to another namespace. Without a quorum the list cannot be updated, so even sound data needs a
restore. A *renaming* lists the old and the new URL of each such member.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial

from replace_etcd.diagnosis.observation.originals import originals_at
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.etcdctl import MemberStatus, answer_of
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.shapes.dns_names import DnsNames
from replace_etcd.models.recovery import RecoveryTarget, Renaming
from replace_etcd.recovery.answers import ANSWER_SECONDS, with_quorum
from replace_etcd.recovery.etcd_files.replays import DataFiles
from replace_etcd.recovery.peer_urls import Listed, changes_of
from replace_etcd.recovery.restore import ranking
from replace_etcd.recovery.restore.examination import Examination
from replace_etcd.recovery.volumes.files import read_databases, read_identity
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.runtime.gather import gather


async def renaming_of_followers(
    etcd: EtcdClient,
    target: RecoveryTarget,
    names: DnsNames,
    statuses: Mapping[str, MemberStatus],
    volumes: Sequence[MemberVolume],
) -> Renaming | None:
    """Return the renaming if members with stale peer URLs follow a leader, which may belong to another cluster.

    Return None if the members have a leader and a quorum of their own. A leader does not count as their own while the
    original pods exist, because a member on a copied volume can win an election of the original cluster.
    """
    following = with_quorum(statuses)
    if not following:
        return None
    first = next(iter(following))
    answer = await answer_of(partial(etcd.members_by, target, first, seconds=ANSWER_SECONDS))
    if answer.value is not None:
        urls = {member.id: ",".join(member.peer_urls) for member in answer.value}
        ids = {pod: status.member_id for pod, status in statuses.items()}
        listed = _listed(urls, ids)
    else:
        listed = _listed_in(await gather(*(_identity_of(volume) for volume in volumes if volume.has_data)))
    changes = changes_of(_advertised(target), listed, names)
    # Pods elsewhere that still have the listed names. The members here may be copies of those originals.
    originals = await originals_at(
        etcd.tools.cluster,
        [url for pod, (_, urls) in listed.items() if pod in following for url in urls.split(",")],
        namespace=names.namespace,
        own_pods=target.member_pods,
    )
    has_own_leader = not originals and any(
        status.leader_id == status.member_id for status in following.values()
    )
    at_other_pods = [change for change in changes if names.is_of_other_pod(change.old, change.pod)]
    is_own_quorum = has_own_leader and len(at_other_pods) < quorum(target.voters) <= len(following)
    return Renaming(changes=changes) if changes and not is_own_quorum else None


def renaming_of_volumes(
    target: RecoveryTarget, names: DnsNames, found: Examination, unsound: Collection[str]
) -> Renaming | None:
    """Return the renaming if the volumes list stale peer URLs, and the other members cannot form a quorum.

    If the running members have shown a renaming already, the changes of the stopped members are added to it.
    """
    files = [data for name, data in found.reader.files.items() if name in target.member_pods]
    changes = changes_of(_advertised(target), _listed_in(files), names)
    if target.renaming:
        by_pod = {change.pod: change for change in (*changes, *target.renaming.changes)}
        return Renaming(changes=[by_pod[pod] for pod in target.member_pods if pod in by_pod])
    unreachable = [*unsound, *(change.pod for change in changes)]
    can_run = ranking.sound_majority([*found.candidates.values()], unreachable, len(target.members))
    return Renaming(changes=changes) if changes and not (can_run or found.reader.serving) else None


def _advertised(target: RecoveryTarget) -> dict[str, str]:
    return {member.pod: member.peer_url for member in target.members}


async def _identity_of(volume: MemberVolume) -> DataFiles:
    files, log_files = await read_databases(volume, leaves=1)
    await read_identity(volume, files, log_files)
    return files


def _listed_in(all_files: Sequence[DataFiles]) -> Listed:
    """Return each pod's member ID and peer URLs, as the newest files list them.

    The log overrides the database: etcd 3.5.1 to 3.5.19 never update a member in the database.
    """
    newest = max(all_files, key=lambda files: (files.has_data, files.committed), default=None)
    if newest is None:
        return {}
    urls_in_database = {
        member_id: urls
        for database in newest.databases[:1]
        for member_id, urls in zip(database.members, database.peer_urls, strict=True)
    }
    urls_in_log = {
        member_id: urls
        for member_id, urls in newest.log.peer_urls.items()
        if member_id not in newest.log.removals.values()
    }
    return _listed(urls_in_database | urls_in_log, {files.name: files.log.member_id for files in all_files})


def _listed(urls: Mapping[str, str], ids: Mapping[str, str]) -> Listed:
    """Return each pod's member ID and peer URLs; nothing for a single member, which dials nobody."""
    if len(urls) < 2:
        return {}
    return {pod: (member_id, urls[member_id]) for pod, member_id in ids.items() if member_id in urls}
