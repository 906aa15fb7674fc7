"""Binary sort keys that let the database find the latest release with one index lookup.

Compared bytewise, keys sort by version as defined in `hart.version`, then by release, and then by
the version string. Nested tuples are encoded with type codes and terminators, as in ordered
key-value stores:

    tuple   05, the items, 00
    text    02, UTF-8 with each 00 escaped as 00 FF, 00
    number  15, four bytes
    bool    26 (false) or 27 (true)

Because 00 is lower than every type code, a shorter tuple sorts first. Because FF is higher than
every type code, a longer string sorts last. UTF-8 preserves code point order.

Changing the order in `hart.version` requires a new schema version that recomputes the column.
"""

from __future__ import annotations

from hart.version import version_key

type Nested = "bool | int | str | tuple[Nested, ...]"


def encode_version(version: str) -> bytes:
    """Return the prefix shared by the sort keys of all releases of a version."""
    return _encode(version_key(version))


def sort_key(version: str, release: str) -> bytes:
    """Return the sort key of a release. Newer releases have greater keys."""
    return encode_version(version) + release.encode() + _encode_text(version)


def encode_version_upper_bound(version: str) -> bytes:
    """Return a key that sorts after this version's releases and before the next version.

    A release consists of digits, which all sort below the byte FF.
    """
    return encode_version(version) + b"\xff"


def _encode(value: Nested) -> bytes:
    if isinstance(value, bool):
        return b"\x27" if value else b"\x26"
    if isinstance(value, int):
        # These integers are digit counts, so they are between zero and the version's length.
        return b"\x15" + value.to_bytes(4)
    if isinstance(value, str):
        return b"\x02" + _encode_text(value)
    return b"\x05" + b"".join(map(_encode, value)) + b"\x00"


def _encode_text(value: str) -> bytes:
    return value.encode("utf-8", "surrogatepass").replace(b"\x00", b"\x00\xff") + b"\x00"
