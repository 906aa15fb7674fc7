"""Parse `data/MEMBER_ID.rst`, the file in which Habitat's supervisor stores ring state.

The file has the following layout. All integers are little-endian.

    version   1 byte, either 2 or 1 (version 1 has no size field)
    size      8 bytes, the size of the header including this field
    lengths   8 bytes per section (members, services, configurations, files, elections, ...)
    sections  rumors, each preceded by its 8-byte length

A rumor is a gossip message in Protocol Buffers format. Only a few of its fields are read, and
values that were encrypted for a group remain encrypted.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec import Struct, field

from steadlib.errors import FormatError

SERVICES, CONFIGS, FILES = 1, 2, 3  # Section indexes.
# The number of the rumor field that holds each section's payload.
PAYLOAD_FIELDS: Final = {SERVICES: 5, CONFIGS: 6, FILES: 7}
# The field numbers of a service rumor.
SERVICE_MEMBER_FIELD: Final = 1
SERVICE_GROUP_FIELD: Final = 2
SERVICE_RELEASE_FIELD: Final = 9
# The field numbers that configuration and file rumors share.
DOCUMENT_GROUP_FIELD: Final = 1
DOCUMENT_VERSION_FIELD: Final = 2
DOCUMENT_ENCRYPTED_FIELD: Final = 3
# The wire types of Protocol Buffers.
VARINT, FIXED_64, LENGTH_DELIMITED, FIXED_32 = 0, 1, 2, 5
UINT64_SIZE: Final = 8
Fields = dict[int, int | bytes]  # A decoded message, keyed by field number.


class HabitatDocument(Struct, frozen=True, kw_only=True):
    """A configuration, or a file with a `name`, that was applied to a service group."""

    group: str
    version: int
    data: bytes
    name: str = ""
    encrypted: bool = False


class HabitatRing(Struct, frozen=True, kw_only=True):
    """The contents of a ring file. `releases` maps groups to the release this host ran."""

    releases: Mapping[str, str] = field(default_factory=dict)
    documents: tuple[HabitatDocument, ...] = ()


def parse_ring_file(data: bytes, member_id: str, *, thing: str) -> HabitatRing:
    """Parse a ring file for the host with the given member ID.

    Raise FormatError if the file is corrupt or has an unsupported format.
    """
    try:
        messages = {section: list(_iter_messages(data, section)) for section in PAYLOAD_FIELDS}
        releases = {
            _read_group(message, SERVICE_GROUP_FIELD): _read_text(message, SERVICE_RELEASE_FIELD)
            for message in messages[SERVICES]
            if _read_text(message, SERVICE_MEMBER_FIELD) == member_id
        }
        configs = [_parse_document(message, data_field=4) for message in messages[CONFIGS]]
        files = [
            _parse_document(message, data_field=5, name_field=4) for message in messages[FILES]
        ]
    except IndexError, ValueError:
        raise FormatError(
            thing, "is not a Habitat ring file that this version of Stead can read"
        ) from None
    return HabitatRing(releases=releases, documents=(*configs, *files))


def _parse_document(
    message: Fields, *, data_field: int, name_field: int | None = None
) -> HabitatDocument:
    content = message.get(data_field, b"")
    if not isinstance(content, bytes):
        raise ValueError("expected bytes, got a number")
    return HabitatDocument(
        group=_read_group(message, DOCUMENT_GROUP_FIELD),
        version=int(message.get(DOCUMENT_VERSION_FIELD, 0)),
        data=content,
        name=_read_text(message, name_field) if name_field is not None else "",
        encrypted=bool(message.get(DOCUMENT_ENCRYPTED_FIELD)),
    )


def _read_group(message: Fields, number: int) -> str:
    """Return a group name without its organization suffix, which Stead does not support."""
    return _read_text(message, number).partition("@")[0]


def _read_text(message: Fields, number: int) -> str:
    value = message.get(number, b"")
    if not isinstance(value, bytes):
        raise ValueError("expected bytes, got a number")
    return value.decode()


def _iter_messages(data: bytes, section: int) -> Iterator[Fields]:
    """Yield the payload of each rumor in a section."""
    version = data[0]
    if version > 1:
        header_end = 1 + _read_uint64(data, 1)
        lengths_offset = 1 + UINT64_SIZE
    else:
        header_end = 1 + 6 * UINT64_SIZE  # Version 1 has six section lengths.
        lengths_offset = 1
    *earlier_lengths, length = (
        _read_uint64(data, lengths_offset + UINT64_SIZE * index) for index in range(section + 1)
    )
    offset = header_end + sum(earlier_lengths)
    end = offset + length
    while offset < end:
        size = _read_uint64(data, offset)
        offset += UINT64_SIZE
        rumor = dict(_iter_fields(_read_bytes(data, offset, size)))
        payload = rumor.get(PAYLOAD_FIELDS[section], b"")
        if isinstance(payload, bytes):
            yield dict(_iter_fields(payload))
        offset += size


def _read_uint64(data: bytes, offset: int) -> int:
    return int.from_bytes(_read_bytes(data, offset, UINT64_SIZE), "little")


def _read_bytes(data: bytes, offset: int, size: int) -> bytes:
    if offset + size > len(data):
        raise IndexError(offset)
    return data[offset : offset + size]


def _iter_fields(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield the number and value of each field in a Protocol Buffers message."""
    offset = 0
    while offset < len(message):
        tag, offset = _read_varint(message, offset)
        field_number, wire_type = divmod(tag, 8)  # The low three bits are the wire type.
        if wire_type == VARINT:
            value, offset = _read_varint(message, offset)
            yield field_number, value
            continue
        if wire_type == LENGTH_DELIMITED:
            size, offset = _read_varint(message, offset)
        elif wire_type in (FIXED_64, FIXED_32):
            size = 8 if wire_type == FIXED_64 else 4
        else:
            raise ValueError(wire_type)
        yield field_number, _read_bytes(message, offset, size)
        offset += size


def _read_varint(message: bytes, offset: int) -> tuple[int, int]:
    """Return a varint and the offset after it.

    Each of up to ten bytes holds seven bits, and its high bit says whether another byte follows.
    """
    value = 0
    for shift in range(0, 70, 7):
        byte = message[offset]
        offset += 1
        value |= (byte & 127) << shift
        if byte < 128:
            return value, offset
    raise ValueError("varint is too long")
