"""Compresses the inputs and results of steps, which are most of a history.

The payloads of workflows, queries and updates are not compressed, so that any program can read them. The format is that
of the zlib codec in Temporal's Go SDK.
"""

import zlib
from collections.abc import Sequence
from typing import Self

from google.protobuf.message import DecodeError
from temporalio.api.common.v1 import Payload
from temporalio.converter import (
    ActivitySerializationContext,
    PayloadCodec,
    SerializationContext,
    WithSerializationContext,
)

ENCODING = b"binary/zlib"
SMALLEST_BYTES = 512
LARGEST_RATIO = 50
"""Decompression refuses a payload that expands to more than this multiple of its size, whoever sent it."""


class Compression(PayloadCodec, WithSerializationContext):
    """Compresses the payloads of activities and passes them to an inner codec, which also does the decompression."""

    def __init__(self, codec: PayloadCodec, *, of_activity: bool = False) -> None:
        self._codec = codec
        self._of_activity = of_activity

    def with_context(self, context: SerializationContext) -> Self:
        """Return the codec for the payloads of one workflow or activity."""
        return type(self)(self._codec, of_activity=isinstance(context, ActivitySerializationContext))

    async def encode(self, payloads: Sequence[Payload]) -> list[Payload]:
        """Compress the payloads if they belong to an activity, then encode them with the inner codec."""
        return await self._codec.encode([*map(compress, payloads)] if self._of_activity else payloads)

    async def decode(self, payloads: Sequence[Payload]) -> list[Payload]:
        """Decode the payloads with the inner codec, which also decompresses them."""
        return await self._codec.decode(payloads)


def compress(payload: Payload) -> Payload:
    """Compress one payload with its metadata, unless it is as short as a summary or a heartbeat."""
    size = payload.ByteSize()
    if size < SMALLEST_BYTES:
        return payload
    smaller = Payload(metadata={"encoding": ENCODING}, data=zlib.compress(payload.SerializeToString()))
    return smaller if smaller.ByteSize() < size < LARGEST_RATIO * len(smaller.data) else payload


def decompress(payload: Payload) -> Payload:
    """Decompress one payload if it is compressed; raises `ValueError` if `compress` cannot have produced it."""
    if payload.metadata.get("encoding") != ENCODING:
        return payload
    stream = zlib.decompressobj()
    try:
        data = stream.decompress(payload.data, LARGEST_RATIO * len(payload.data))
        if not stream.eof:
            raise ValueError(f"it is incomplete, or expands to more than {LARGEST_RATIO} times its size")
        return Payload.FromString(data)
    except (zlib.error, DecodeError) as error:
        raise ValueError(str(error)) from None
