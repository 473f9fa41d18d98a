"""Old snapshots, and a cluster in which the name of a namespace says whether it has a record."""

import os
import time

from replace_etcd.models.errors import Forbidden

DAY = 86400
OURS = "20260101T000000Z-9b1c2d3e-kube-etcd-0"


def aged(file, days):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.touch()
    os.utime(file, (0, time.time() - days * DAY))
    return file


class Cluster:
    async def get(self, _kind, name, namespace):
        if namespace == "forbidden":
            raise Forbidden(403, "Forbidden", "no")
        records = {"replacing": "kube-etcd-replacement", "recovering": "kube-etcd-replacement-recovery"}
        return {} if records.get(namespace) == name else None
