"""Decrypts a whole workflow history, for code that reads the raw events instead of going through a client."""

import json
from collections.abc import Iterable
from typing import Any

from google.protobuf.message import Message
from temporalio.api.common.v1 import Payload
from temporalio.api.failure.v1 import Failure

from replace_etcd.temporal.encryption import Encryption


def decrypt(message: Message, encryption: Encryption) -> None:
    """Decrypt every payload in place, and move each error's text to where an unencrypted history has it."""
    if isinstance(message, Payload):
        message.CopyFrom(encryption.decrypt(message))
        return
    for field, value in message.ListFields():
        if field.message_type is not None:
            for part in _parts(value):
                decrypt(part, encryption)
    if isinstance(message, Failure) and message.HasField("encoded_attributes"):
        text = json.loads(message.encoded_attributes.data)
        message.message, message.stack_trace = text["message"], text["stack_trace"]


def _parts(value: Any) -> Iterable[Message]:
    """The messages of a field: one, a list, or the values of a map."""
    if isinstance(value, Message):
        return [value]
    parts = value.values() if hasattr(value, "values") else value
    return [part for part in parts if isinstance(part, Message)]
