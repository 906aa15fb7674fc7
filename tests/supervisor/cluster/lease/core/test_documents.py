"""Tests for the electorate record, which lists a group's voting hosts and its lease duration.

The format must remain safe for older Stead versions, which assume the default duration.
"""

from __future__ import annotations

from typing import Any

import pytest

from steadlib.limits import LEASE_ELECTORS_MAX, LEASE_S, RING_FACT_MAX
from steadlib.wire import decode, encode
from supervisor.cluster.lease.core.documents import (
    encode_electorate,
    encode_orders,
    encode_snapshot,
    read_electorate,
    read_orders,
    read_snapshot,
)
from supervisor.cluster.lease.core.lease import (
    Electorate,
    LeaseOrders,
    Phase,
    Snapshot,
    next_lease_s,
)
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.presets import LAN, LOCAL, PRESETS, WAN
from supervisor.gossip.records.records import content_hash

IDS = (b"1" * 16, b"2" * 16)


def make_record(body: bytes) -> Record:
    return sign_record(
        MemberKey(b"m" * 32),
        ring=b"ringring",
        record_key="group/web.default/electorate",
        version=RecordVersion(1, 0),
        body=body,
    )


def parse_electorate(value: Any) -> Electorate | None:
    return read_electorate(make_record(encode(value)))


def test_default_duration_uses_the_legacy_format() -> None:
    for preset in (LAN, WAN):
        assert decode(encode_electorate(IDS, preset.lease_s), thing="body") == {
            "members": list(IDS)
        }


def test_custom_duration_uses_a_format_that_older_versions_ignore() -> None:
    """Older versions read only `members`, and would grant 20 s while other hosts assume 8 s."""
    assert decode(encode_electorate(IDS, LOCAL.lease_s), thing="body") == {
        "electors": list(IDS),
        "lease_s": 8,
    }


@pytest.mark.parametrize("preset", PRESETS.values(), ids=lambda preset: preset.name)
def test_duration_round_trips(preset: Any) -> None:
    electorate = read_electorate(make_record(encode_electorate(IDS, preset.lease_s)))
    assert electorate is not None
    assert (electorate.members, electorate.lease_s) == (IDS, preset.lease_s)


def test_duration_is_ignored_in_the_legacy_format() -> None:
    """Older versions ignore it too, and all hosts must agree."""
    electorate = parse_electorate({"members": list(IDS), "lease_s": 8})
    assert electorate is not None
    assert electorate.lease_s == LEASE_S


@pytest.mark.parametrize("lease_s", [None, True, "8", 0, 0.9, 3601, -8, float("inf")])
def test_record_with_an_invalid_duration_is_ignored(lease_s: Any) -> None:
    assert parse_electorate({"electors": list(IDS), "lease_s": lease_s}) is None


def test_a_later_electorate_keeps_the_duration() -> None:
    """The network preset of the host that changes the electorate has no effect."""
    for first in PRESETS.values():
        before = Electorate(
            revision=1, members=IDS, lease_s=next_lease_s(previous=None, preset_s=first.lease_s)
        )
        assert {next_lease_s(before, preset.lease_s) for preset in PRESETS.values()} == {
            first.lease_s
        }


VOTE = Snapshot(
    electorate=1,
    phase=Phase.HOLD,
    round=2,
    token=3,
    promised=4,
    promised_to=IDS[0],
    accepted=5,
    holder=IDS[1],
    holder_token=6,
    suits=7,
    is_empty=True,
)


@pytest.mark.parametrize("vote", [VOTE, Snapshot()])
def test_a_vote_round_trips(vote: Snapshot) -> None:
    assert read_snapshot(make_record(encode_snapshot(vote))) == vote


@pytest.mark.parametrize(
    "damage", [{"round": -1}, {"token": True}, {"holder": b"short"}, {"phase": "unknown"}]
)
def test_a_vote_with_an_invalid_field_does_not_count(damage: dict[str, object]) -> None:
    fields = decode(encode_snapshot(VOTE), thing="vote")
    assert read_snapshot(make_record(encode(fields | damage))) is None


def test_orders_round_trip() -> None:
    orders = LeaseOrders(pinned=IDS[0], preferred_successor=IDS[1], step_down_token=3)
    assert read_orders(make_record(encode_orders(orders))) == orders


@pytest.mark.parametrize(
    "body", [None, b"\xc1", encode([]), encode({"down": -1}), encode({"down": 0, "pin": b"short"})]
)
def test_missing_and_malformed_records_have_no_effect(body: bytes | None) -> None:
    record = body and make_record(body)
    assert read_snapshot(record) is None
    assert read_electorate(record) is None
    assert read_orders(record) == LeaseOrders()


@pytest.mark.parametrize(
    ("numbers", "is_valid"),
    [
        ([], False),
        ([1], True),
        ([1, 1], False),
        (range(LEASE_ELECTORS_MAX), True),
        (range(LEASE_ELECTORS_MAX + 1), False),
    ],
)
def test_an_electorate_has_a_limited_number_of_distinct_members(numbers, is_valid) -> None:
    members = [number.to_bytes(16) for number in numbers]
    assert (parse_electorate({"electors": members, "lease_s": 1}) is not None) is is_valid


def test_all_versions_of_stead_number_an_electorate_alike() -> None:
    record = make_record(encode_electorate(IDS))
    assert read_electorate(record).revision.to_bytes(4) == b"\x01" + content_hash(record)[:3]


def test_oversized_records_have_no_effect() -> None:
    fields = decode(encode_snapshot(VOTE), thing="vote") | {"members": list(IDS), "down": 1}
    record = make_record(encode(fields | {"padding": bytes(RING_FACT_MAX)}))
    assert (read_snapshot(record), read_electorate(record), read_orders(record)) == (
        None,
        None,
        LeaseOrders(),
    )
