"""Targets and candidates for the tests of this folder."""

from pydantic_core import to_jsonable_python

from replace_etcd.models.data_volume import ClaimedVolume
from replace_etcd.models.recovery import Candidate, Reading, RecoveryMember, RecoveryTarget
from replace_etcd.stored.shapes import with_procedure


def fitting(fields):
    """Return a target's fields with the procedure that fits them, unless they name a procedure."""
    return {"procedure": with_procedure(to_jsonable_python(fields))["procedure"]} | fields


def target(**fields):
    members = [
        RecoveryMember(
            pod=f"etcd-{n}",
            name="abc"[n],
            peer_url=f"http://127.0.0.1:3238{n}",
            volume=ClaimedVolume(name=f"data-etcd-{n}"),
            data_path="data",
        )
        for n in range(3)
    ]
    names = {"user_cluster": "tenant", "stateful_set": "etcd", "stateful_set_uid": "uid", "container": "etcd"}
    return RecoveryTarget(
        **{**names, "certificates_secret": "", "members": members, "token": "t", **fitting(fields)}
    )


def copy(ordinal, revision, index=None, **fields):
    usual = {
        "reading": Reading.COPY,
        "cluster_id": "c1",
        "history": int(revision > 1),
        "raft_index": revision + 10 if index is None else index,
    }
    return Candidate(name=f"etcd-{ordinal}", revision=revision, **usual | fields)


def damaged(ordinal):
    return Candidate(name=f"etcd-{ordinal}", problem="etcd does not start on it")
