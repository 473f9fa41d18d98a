"""Recognizes from its log a member that is still opening its data, and so cannot answer any query.

etcd binds its ports first, and reads its whole database before it starts the server. A query hangs meanwhile, as it
does for a member that is only slow. A slow member deserves a second, longer query; this member does not.
"""

import re

from replace_etcd.diagnosis.observation.replica import current_log
from replace_etcd.diagnosis.observation.value import MemberEvidence
from replace_etcd.kubernetes.cluster import AdminCluster

SERVING = "ready to serve client requests"
FINDS_DATA = re.compile(r'already initialized|"member-initialized": ?true')
"""etcd logs these words only at its start, before it opens existing data."""
STARTS_SERVER = re.compile(rf"starting (etcd )?server|{SERVING}")


async def is_opening_its_data(cluster: AdminCluster, namespace: str, member: MemberEvidence) -> bool:
    """Whether the member has found its data, and has not started its server. False if the log cannot be read."""
    log = await current_log(cluster, namespace, member)
    return FINDS_DATA.search(log) is not None and STARTS_SERVER.search(log) is None
