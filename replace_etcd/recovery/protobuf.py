"""As much of protobuf's wire format as etcd's files use: numbers and strings. No I/O."""

from collections.abc import Iterator


def fields_of(message: bytes) -> tuple[dict[int, int], dict[int, bytes]]:
    """Return the numbers and the strings of a message, by field; `ValueError` if it has other fields."""
    numbers, strings = dict[int, int](), dict[int, bytes]()
    for number, value in fields_in(message):
        if isinstance(value, int):
            numbers[number] = value
        else:
            strings[number] = value
    return numbers, strings


def fields_in(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield each field with its number, in the order of the message."""
    offset = 0
    while offset < len(message):
        tag, offset = number_at(message, offset)
        value, offset = number_at(message, offset)
        if tag & 7 not in (0, 2):
            raise ValueError(f"field {tag >> 3} has wire type {tag & 7}")
        yield tag >> 3, message[offset : offset + value] if tag & 7 else value
        offset += value if tag & 7 else 0


def number_at(message: bytes, offset: int = 0) -> tuple[int, int]:
    """Return the varint at an offset, and the offset after it."""
    number = shift = 0
    for byte in message[offset : offset + 10]:
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    return number, offset + shift // 7


def message(*values: int | bytes) -> bytes:
    """Encode these values as the fields 1, 2 and so on."""
    return b"".join(field(number, value) for number, value in enumerate(values, start=1))


def field(number: int, value: int | bytes) -> bytes:
    """Encode one field."""
    if isinstance(value, int):
        return bytes([*_varint(number << 3), *_varint(value)])
    return bytes([*_varint(number << 3 | 2), *_varint(len(value))]) + value


def _varint(number: int) -> Iterator[int]:
    while number > 0x7F:
        yield number & 0x7F | 0x80
        number >>= 7
    yield number
