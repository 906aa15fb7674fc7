"""Tests for the MessagePack wire format and its limits on untrusted input.

`thing=` names the input in error messages.
"""

from __future__ import annotations

import math
import struct
import tracemalloc
from datetime import UTC, datetime

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib import wire
from steadlib.errors import FormatError, InputError, LimitError
from steadlib.limits import WIRE_MAX
from steadlib.wire import WIRE_ARRAY_MAX, WIRE_DEPTH_MAX, WIRE_MAP_MAX, WIRE_TEXT_MAX

TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=20)
SCALARS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(2**63), 2**64 - 1),
    st.floats(allow_nan=False),
    TEXT,
    st.binary(max_size=20),
)
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.one_of(
        st.lists(inner, max_size=5),
        st.dictionaries(st.one_of(TEXT, st.binary(max_size=8)), inner, max_size=5),
    ),
    max_leaves=20,
)


@given(VALUES)
def test_values_round_trip(value: object) -> None:
    """Types are preserved, except that a tuple is decoded as a list."""
    assert repr(wire.decode(wire.encode(value), thing="message")) == repr(value)
    assert wire.decode(wire.encode((value, (value,))), thing="message") == [value, [value]]


@given(
    st.one_of(
        st.binary(max_size=80),
        VALUES.map(wire.encode).flatmap(
            lambda data: st.builds(data.__add__, st.binary(max_size=2))
        ),
    )
)
def test_arbitrary_bytes_are_rejected_or_can_be_encoded_again(data: bytes) -> None:
    try:
        value = wire.decode(data, thing="message")
    except InputError:
        return
    assert repr(wire.decode(wire.encode(value), thing="message")) == repr(value)


@given(VALUES, st.data())
def test_truncated_message_is_rejected(value: object, data: st.DataObject) -> None:
    encoded = wire.encode(value)
    with pytest.raises(FormatError):
        wire.decode(encoded[: data.draw(st.integers(0, len(encoded) - 1))], thing="message")


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "incomplete"),
        (b"\x01\x02", "extra data"),
        (b"\xc1", "not a valid message"),  # A reserved type byte.
        (b"\xa1\xff", "not a valid message"),  # A string with invalid UTF-8.
        # Extension types, including timestamps, are rejected even if they are empty.
        (msgpack.packb(msgpack.ExtType(5, b"x")), "max_ext_len"),
        (b"\xc7\x00\x05", "extension type 5"),
        (msgpack.packb(datetime(2024, 1, 2, tzinfo=UTC), datetime=True), "max_ext_len"),
        (b"\xc7\x00\xff", "not a valid message"),
        (b"\x82\xa1a\x01\xa1a\x02", "contains a duplicate key"),
        (b"\x91\x82\xc4\x01a\x01\xc4\x01a\x01", "contains a duplicate key"),
        # Integers and nil are not allowed as map keys.
        (b"\x81\x01\x02", "map key"),
        (b"\x81\xc0\x02", "map key"),
        (b"\xcb" + struct.pack(">d", math.nan), "NaN value"),
        (b"\xca\x7f\xc0\x00\x00", "NaN value"),
        (b"\x81\xa1a\x91\x81\xa1b\xcb\xff\xf8\x00\x00\x00\x00\x00\x01", "NaN value"),
        # An array, a map, a string and a binary value that each claim a length of 2**32 - 1.
        (b"\xdd\xff\xff\xff\xff", "max_array_len"),
        (b"\xdf\xff\xff\xff\xff", "max_map_len"),
        (b"\xdb\xff\xff\xff\xff", "incomplete"),
        (b"\xc6\xff\xff\xff\xff", "incomplete"),
    ],
)
def test_a_hostile_message_is_refused(data: bytes, message: str) -> None:
    with pytest.raises(FormatError, match=message):
        wire.decode(data, thing="packet")


@pytest.mark.parametrize(
    "value", [math.inf, -math.inf, 0.0, b"\xcb\x7f\xf8", "\xcb\x7f\xff", [b"\xca\xff", 1.5]]
)
def test_infinity_and_nan_like_bytes_are_accepted(value: object) -> None:
    assert wire.decode(wire.encode(value), thing="message") == value


@pytest.mark.parametrize(
    "value",
    [math.nan, {"a": [math.nan]}, (math.nan,), 2**64, -(2**63) - 1, object(), {1, 2}, "\ud800"],
)
def test_unsupported_value_is_rejected_by_the_encoder(value: object) -> None:
    """The error should occur at the sender, not at every receiver."""
    with pytest.raises(FormatError, match="message"):
        wire.encode(value)


def test_a_deep_message_is_refused() -> None:
    for levels in (100_000, 600, WIRE_DEPTH_MAX + 1):
        # Nest one-item arrays, one-key maps and two-item arrays.
        for data in (
            b"\x91" * levels + b"\x01",
            b"\x81\xa1a" * levels + b"\x01",
            b"\x92\x01" * levels + b"\x01",
        ):
            with pytest.raises(LimitError, match="nested"):
                wire.decode(data, thing="message")


def test_a_message_at_the_depth_limit_is_read_and_written() -> None:
    value: object = 1
    for _ in range(WIRE_DEPTH_MAX):
        value = {"a": value}
    assert wire.decode(wire.encode(value), thing="message") == value
    with pytest.raises(LimitError, match="nested"):
        wire.encode([value])


def test_a_large_message_is_refused() -> None:
    """Both sender and receiver enforce the limit, and a protocol may set a lower one."""
    with pytest.raises(LimitError):
        wire.decode(bytes(WIRE_MAX + 1), thing="message")
    with pytest.raises(LimitError):
        # Five strings of 1 MiB exceed the message limit of 4 MiB.
        wire.encode(["x" * WIRE_TEXT_MAX] * 5)
    # The encoded string has one header byte and five characters.
    assert wire.decode(wire.encode("12345"), thing="message", limit=6) == "12345"
    with pytest.raises(LimitError):
        wire.decode(wire.encode("12345"), thing="message", limit=5)


@pytest.mark.parametrize(
    ("largest", "larger"),
    [
        ([0] * WIRE_ARRAY_MAX, [0] * (WIRE_ARRAY_MAX + 1)),
        (
            dict.fromkeys(map(str, range(WIRE_MAP_MAX)), 0),
            dict.fromkeys(map(str, range(WIRE_MAP_MAX + 1)), 0),
        ),
        ("x" * WIRE_TEXT_MAX, "x" * (WIRE_TEXT_MAX + 1)),
        (b"x" * WIRE_TEXT_MAX, b"x" * (WIRE_TEXT_MAX + 1)),
    ],
    ids=["array", "map", "text", "binary"],
)
def test_each_maximum_is_exact(largest: object, larger: object) -> None:
    assert wire.decode(wire.encode(largest), thing="message") == largest
    with pytest.raises(FormatError, match="exceeds"):
        wire.decode(msgpack.packb(larger), thing="message")


def test_claimed_lengths_cost_no_memory() -> None:
    """1 MB of nested array headers, each claiming the largest array, stays within the limits."""
    data = (b"\xdd" + struct.pack(">I", WIRE_ARRAY_MAX)) * 200_000
    tracemalloc.start()
    try:
        with pytest.raises(InputError):
            wire.decode(data, thing="message")
        # The peak stays far below the 13 GB that allocating all the claimed arrays would take.
        assert tracemalloc.get_traced_memory()[1] < 72 * 1024 * 1024
    finally:
        tracemalloc.stop()
