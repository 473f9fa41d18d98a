"""The protobuf messages in etcd's files, with the fields that a recovery needs. No I/O.

The protobuf library decodes the messages, and skips all other fields. The field numbers come from etcd's
`record.proto`, `raft.proto`, `raft_internal.proto`, `rpc.proto` and `kv.proto`. A nested message stays encoded.
"""

from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_Field = descriptor_pb2.FieldDescriptorProto
NUMBER = {"type": _Field.TYPE_UINT64, "label": _Field.LABEL_OPTIONAL}
BYTES = {"type": _Field.TYPE_BYTES, "label": _Field.LABEL_OPTIONAL}
LIST = {"type": _Field.TYPE_BYTES, "label": _Field.LABEL_REPEATED}
_pool = descriptor_pool.DescriptorPool()


def _message(name: str, /, **fields: tuple[int, dict[str, Any]]) -> Any:
    """Return the class of a message. With proto2, a field that is set to zero is written, as etcd writes it."""
    file = descriptor_pb2.FileDescriptorProto(name=name, syntax="proto2")
    described = file.message_type.add(name=name)
    for field, (number, kind) in fields.items():
        described.field.add(name=field, number=number, **kind)
    _pool.Add(file)
    return message_factory.GetMessageClass(_pool.FindMessageTypeByName(name))


# The write-ahead log
Record = _message("Record", kind=(1, NUMBER), checksum=(2, NUMBER), data=(3, BYTES))
Metadata = _message("Metadata", member_id=(1, NUMBER), cluster_id=(2, NUMBER))
HardState = _message("HardState", term=(1, NUMBER), vote=(2, NUMBER), commit=(3, NUMBER))
Snapshot = _message("Snapshot", index=(1, NUMBER), term=(2, NUMBER))
Entry = _message(
    "Entry", changes_members=(1, NUMBER), term=(2, NUMBER), index=(3, NUMBER), request=(4, BYTES)
)
ConfChange = _message(
    "ConfChange", id=(1, NUMBER), kind=(2, NUMBER), member_id=(3, NUMBER), context=(4, BYTES)
)

# The requests in its entries
Request = _message(
    "Request",
    range=(3, BYTES),
    put=(4, BYTES),
    deletion=(5, BYTES),
    transaction=(6, BYTES),
    compaction=(7, BYTES),
    lease_grant=(8, BYTES),
    alarm=(10, BYTES),
    lease_checkpoint=(11, BYTES),
    header=(100, BYTES),
    auth_enable=(1000, BYTES),
    auth_disable=(1011, BYTES),
    authenticate=(1012, BYTES),
    auth_status=(1013, BYTES),
    cluster_version=(1300, BYTES),
    member_attributes=(1301, BYTES),
    downgrade=(1302, BYTES),
    downgrade_test=(9900, BYTES),
)
Header = _message("Header", id=(1, NUMBER))
Put = _message(
    "Put",
    key=(1, BYTES),
    value=(2, BYTES),
    lease=(3, NUMBER),
    keeps_value=(5, NUMBER),
    keeps_lease=(6, NUMBER),
)
Deletion = _message("Deletion", key=(1, BYTES), end=(2, BYTES))
Transaction = _message("Transaction", success=(2, LIST), failure=(3, LIST))
Operation = _message("Operation", put=(2, BYTES), deletion=(3, BYTES), transaction=(4, BYTES))
LeaseGrant = _message("LeaseGrant", id=(2, NUMBER))
LeaseCheckpoints = _message("LeaseCheckpoints", checkpoints=(1, LIST))
LeaseCheckpoint = _message("LeaseCheckpoint", id=(1, NUMBER), seconds_left=(2, NUMBER))
Alarm = _message("Alarm", action=(1, NUMBER))
ClusterVersion = _message("ClusterVersion", version=(1, BYTES))

# The database
KeyValue = _message("KeyValue", key=(1, BYTES), created=(2, NUMBER), version=(4, NUMBER), value=(5, BYTES))
