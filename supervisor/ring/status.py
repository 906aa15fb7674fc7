"""Build the status messages that describe the ring to operators and programs.

Members are identified by a 32-digit ID and a name. Times are reported both as a timestamp and as
elapsed seconds. Record bodies are only shown on request on the local host, and never over HTTP.
Every list has a maximum length and reports how many entries it omits.

A record is either a fact, which describes one host and is written only by that host, or a document,
which any host can write.
"""

from __future__ import annotations

import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, Protocol

from steadlib import limits
from steadlib.errors import InputError
from steadlib.limits import MIB
from steadlib.wire import decode
from supervisor.base import clock
from supervisor.base.text import to_serializable
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY, MISSED_ROTATION_ERROR
from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.membership.broadcast_queue import BroadcastQueue
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.messages import Address, Announcement, MemberHealth, MemberId, Record
from supervisor.gossip.record_types import classify_key
from supervisor.gossip.records.records import Records, content_hash
from supervisor.model.groups.fact_view import DEPOT_TOKEN_FACT
from supervisor.model.messages.ring import (
    DiscoveryStatus,
    DroppedPackets,
    MemberRow,
    RecordCounts,
    RecordRow,
    RingStatus,
)
from supervisor.model.settings import format_listen_address
from supervisor.ring.conflict_notices import list_conflict_notices

# The maximum number of members or records per response, chosen to fit in one control socket reply.
MAX_ROWS: Final = 5000
# The maximum total size of record bodies per response. Hex encoding or escaping multiplies their
# size, and a reply is limited to 4 MiB.
MAX_BODY_BYTES: Final = 1 * MIB
# A function that converts the driver's clock to wall-clock time.
ToWallTime = Callable[[float], float]

# Records whose body is never shown, with the command to use instead.
SECRET_RECORD_COMMANDS: Final = {
    DOCUMENT_KEY: "stead ring key list",
    "ring/join": "stead ring token list",
    "ring/operators": "stead sup token list",
}

# The prefixes of the driver counters that count network errors.
NETWORK_ERROR_PREFIXES: Final = frozenset({"send", "receive", "connect"})

# The usual cause and remedy for each kind of rejected packet. The keys are counter names from the
# codec, the node and the driver.
CAUSES: Final[Mapping[str, tuple[str, str]]] = {
    "magic": (
        "this port receives packets of another protocol or protocol version",
        "find the sender: tcpdump -n udp port PORT",
    ),
    "purpose": (
        "TCP stream data arrived as a UDP packet, or vice versa, which indicates replayed traffic",
        "no action is needed if the count is low",
    ),
    "ring": (
        "members of another ring are sending to this port",
        "compare the ring names: stead ring status on both hosts",
    ),
    "key": MISSED_ROTATION_ERROR,
    "tag": (
        "packets were altered in transit, or forged",
        (
            "no action is needed if the count is low; a high count indicates an attack or a faulty "
            "network"
        ),
    ),
    "plain": (
        "one host has a ring key and the other has none",
        "compare stead ring key list on both hosts",
    ),
    "size": (
        "packets are truncated or too long",
        "check that the MTU between the hosts is at least 1,500",
    ),
    "shape": (
        "a member sends data that this release cannot read",
        "compare the releases: stead sup status on both hosts",
    ),
    "replay": (
        "packets were duplicated by the network, or replayed",
        "no action is needed if the count is low",
    ),
    "receiver": (
        "packets are addressed to a member that previously had this address",
        "no action is needed: the packets stop when the sender removes that member",
    ),
    "sender": (
        "packets come from an unknown member, or were sent before a member restarted",
        "no action is needed if the count is low",
    ),
    "gone": (
        "a member that departed, or was removed, still sends packets",
        "to rejoin, run stead ring join ADDRESS on that host",
    ),
    "announcement": (
        "a member's announcement has an invalid signature",
        "check the journal to identify the faulty or malicious member",
    ),
    "incarnation": (
        "a member sends claims about this host with invalid numbers",
        "look for a faulty or malicious member",
    ),
    "budget": (
        "more packets arrive than the rate limit allows: a flood, or a faulty member",
        "find the sender: tcpdump -n udp port PORT",
    ),
    "record unapproved": (
        "a member sent a change that no operator has signed, or sent it before the operator list",
        "find the hosts on which the lock differs: stead ring operators",
    ),
    "record": (
        "a record was rejected because it is invalid or a limit was reached",
        "list the current records: stead ring records",
    ),
    "send beyond loopback": (
        "this host has no address that other hosts can reach",
        "check ip address, or set the address: stead sup run --sys-ip-address ADDRESS",
    ),
    "send": (
        "the network or a firewall of this host rejected packets",
        "check ip route, and the firewall's rules for the ring's port",
    ),
    "receive": (
        "the network returned errors for sent packets",
        "check the firewalls of the other hosts for the ring's port",
    ),
    "full": (
        "the ring has more members than the limit",
        "remove hosts that no longer exist: stead ring depart MEMBER",
    ),
}

# The cause and the remedy for a host without a usable address.
NO_ADDRESS: Final = (
    "this host has no address that other hosts can reach; it will join the ring once it has one",
    "check ip address, or set the address: stead sup run --sys-ip-address ADDRESS",
)

# Messages for when members are expected but none responds. In an encrypted ring they may still be
# running, because members drop packets that they cannot decrypt.
NO_RESPONSE: Final = (
    "no other member is responding: the other hosts or the network are down",
    "run stead ring status on another host",
)
NO_RESPONSE_ENCRYPTED: Final = (
    (
        "no other member is responding: the other hosts or the network are down, or this host "
        "missed a ring key rotation"
    ),
    MISSED_ROTATION_ERROR[1],
)


class NodeView(Protocol):
    """The attributes of a gossip node that status reports use.

    `own_announcement` states this host's identity and address. The local health score is 0 while
    this host is healthy, and a higher score lengthens its failure detection timeouts.
    """

    @property
    def own_announcement(self) -> Announcement: ...

    @property
    def members(self) -> Members: ...

    @property
    def records(self) -> Records: ...

    @property
    def broadcasts(self) -> BroadcastQueue: ...

    @property
    def local_health_score(self) -> int: ...

    @property
    def counters(self) -> Mapping[str, int]: ...


class RingView(Protocol):
    """The attributes of `Ring` that status reports use."""

    name: str
    encrypted: bool
    departure_reason: str  # The reason why this host left the ring, or empty if it is a member.
    is_alone: bool  # True if other members are expected but none has responded.

    # True while this host has no address that other hosts can reach.
    @property
    def is_waiting_for_address(self) -> bool: ...

    @property
    def address(self) -> Address: ...

    # The number of rejected packets and of network errors in the driver, by reason.
    @property
    def drop_counts(self) -> Mapping[str, int]: ...

    @property
    def discovery_statuses(self) -> list[DiscoveryStatus]: ...

    # The reason for each member's latest health change.
    @property
    def health_change_reasons(self) -> Mapping[MemberId, str]: ...

    @property
    def node(self) -> NodeView: ...

    @property
    def keyring(self) -> Keyring: ...


def build_full_status(view: RingView, now: float, to_wall_time: ToWallTime) -> RingStatus:
    """Build the response for `/v1/ring`."""
    status = ring_status(view, now, to_wall_time)
    status.members = member_rows(view, now, to_wall_time)
    status.records.rows, status.records.left_out = record_rows(view)
    return status


def ring_status(view: RingView, now: float, to_wall_time: ToWallTime) -> RingStatus:
    """Summarize the local member, the ring and any problems."""
    node, me = view.node, view.node.own_announcement
    unavailable = _list_unavailable_members(node.members)
    isolation_warning = _describe_isolation(view)
    return RingStatus(
        member=member_id(me.public_key).hex(),
        name=me.name,
        address=format_listen_address(view.address),
        advertised=format_listen_address((me.host, me.port)),
        generation=me.generation,
        incarnation=me.incarnation,
        ring=view.name or None,
        ring_id=node.records.ring.hex(),
        encrypted=view.encrypted,
        key=view.keyring.primary_id.hex() if view.encrypted else None,
        other_keys=[
            key_id.hex() for key_id in view.keyring.key_ids if key_id != view.keyring.primary_id
        ],
        departure_reason=view.departure_reason or None,
        isolation_reason=isolation_warning,
        health_score=node.local_health_score,
        counts=health_counts(node.members),
        unreachable_members=[
            member_row(view, member, now, to_wall_time) for member in unavailable[:MAX_ROWS]
        ],
        discovery=view.discovery_statuses,
        rejected_packets=build_dropped_packet_rows(count_rejected_packets(view)),
        network_errors=build_dropped_packet_rows(count_network_errors(view)),
        uptime_s=round(max(0.0, now - node.members.me.health_changed_at), 1),
        records=record_counts(node.records),
        counters=dict(sorted(node.counters.items())),
        conflicts=list_conflict_notices(node.records),
    )


def _list_unavailable_members(members: Members) -> list[RingMember]:
    """Return the members that are not alive: first suspect, then dead, then departed ones."""
    return sorted(
        (member for member in members if member.health is not MemberHealth.ALIVE),
        key=lambda member: (
            member.health is MemberHealth.DEPARTED,
            member.health is MemberHealth.DEAD,
            member.id,
        ),
    )


def _describe_isolation(view: RingView) -> str | None:
    """Return the cause and the remedy if this host cannot reach the other members."""
    if view.is_waiting_for_address:
        return "; next: ".join(NO_ADDRESS)
    if view.is_alone:
        return "; next: ".join(explain_no_response(view.encrypted))
    return None


def explain_no_response(encrypted: bool) -> tuple[str, str]:
    """Return the likely cause and the remedy for when no other member responds."""
    return NO_RESPONSE_ENCRYPTED if encrypted else NO_RESPONSE


def health_counts(members: Iterable[RingMember]) -> dict[str, int]:
    """Count the members in each health state, including states with no members."""
    counts = Counter(format_health(member.health) for member in members)
    return {format_health(health): counts[format_health(health)] for health in MemberHealth}


def format_health(health: MemberHealth) -> str:
    """Return the display name of a health state."""
    return health.name.lower()


def member_rows(view: RingView, now: float, to_wall_time: ToWallTime) -> list[MemberRow]:
    """Return a row for each member, including the local one, sorted by name.

    If there are too many members, those that are not alive are omitted first.
    """
    members = sorted(
        view.node.members, key=lambda member: (member.health, member.announcement.name, member.id)
    )[:MAX_ROWS]
    return [
        member_row(view, member, now, to_wall_time)
        for member in sorted(members, key=lambda member: (member.announcement.name, member.id))
    ]


def member_row(
    view: RingView, member: RingMember, now: float, to_wall_time: ToWallTime
) -> MemberRow:
    announcement = member.announcement
    # The accusers are the members that have reported this one as unresponsive.
    accusers = member.suspicion.accusers if member.suspicion is not None else ()
    return MemberRow(
        name=announcement.name,
        member=member.id.hex(),
        health=format_health(member.health),
        since=clock.format_timestamp(to_wall_time(member.health_changed_at)),
        for_s=round(max(0.0, now - member.health_changed_at), 1),
        address=format_listen_address((announcement.host, announcement.port)),
        because=view.health_change_reasons.get(member.id, ""),
        accused_by=sorted(
            "this member"
            if accuser == view.node.members.me.id
            else describe_member(view.node.members, accuser)
            for accuser in accusers
        ),
        generation=member.generation,
        incarnation=member.incarnation,
        me=member is view.node.members.me,
    )


def describe_member(members: Members, target_id: MemberId) -> str:
    """Return a member's display name in the form `name (abbreviated ID)`."""
    member = members.get(target_id)
    return member.display_name if member is not None else target_id.hex()[:8]


def count_rejected_packets(view: RingView) -> dict[str, int]:
    """Count the packets that the node and the driver rejected, by reason."""
    counts = Counter(
        {
            reason: count
            for reason, count in view.drop_counts.items()
            if reason.split()[0] not in NETWORK_ERROR_PREFIXES
        }
    )
    for name, count in view.node.counters.items():
        if name.startswith("refused "):
            counts[name.removeprefix("refused ")] += count
    return {reason: count for reason, count in sorted(counts.items()) if count}


def count_network_errors(view: RingView) -> dict[str, int]:
    """Count failed sends and connections by system error name.

    Some of these errors are expected when a member fails.
    """
    return {
        reason: count
        for reason, count in sorted(view.drop_counts.items())
        if count and reason.split()[0] in NETWORK_ERROR_PREFIXES
    }


def build_dropped_packet_rows(counts: Mapping[str, int]) -> list[DroppedPackets]:
    """Return a row with the usual cause for each rejection reason, most frequent first."""
    rows = []
    for reason, count in sorted(counts.items(), key=lambda item: -item[1]):
        cause, advice = CAUSES.get(reason) or CAUSES.get(reason.split()[0], ("", ""))
        rows.append(
            DroppedPackets(reason=reason, count=count, cause=cause or None, next=advice or None)
        )
    return rows


def record_counts(records: Records) -> RecordCounts:
    """Count live documents, live facts, tombstones and body bytes, including history."""
    live = records.keys("")  # The empty prefix matches every key.
    facts = sum(key.startswith("member/") for key in live)
    return RecordCounts(
        documents=len(live) - facts,
        facts=facts,
        withdrawn=len(records) - len(live),
        bytes=sum(len(record.body or b"") for record in records.iter_all()),
    )


def record_rows(
    view: RingView, prefix: str = "", *, reveal: bool = False
) -> tuple[list[RecordRow], int]:
    """Return rows for the live records under `prefix`, and the number of rows omitted."""
    records = view.node.records
    keys = records.keys(prefix)
    rows = []
    remaining_bytes = MAX_BODY_BYTES
    for key in keys[:MAX_ROWS]:
        record = records.get(key)
        assert record is not None
        row = record_row(view.node.members, record)
        if reveal:
            if remaining_bytes >= 0:
                value, size = decode_body_for_display(record.body or b"")
                remaining_bytes -= size
            row.body = value if remaining_bytes >= 0 else None
            if key in SECRET_RECORD_COMMANDS:
                row.body = f"secret; see {SECRET_RECORD_COMMANDS[key]}"
            elif key.endswith(f"/{DEPOT_TOKEN_FACT}"):
                row.body = "secret"
        rows.append(row)
    return rows, len(keys) - len(rows)


def record_row(members: Members, record: Record) -> RecordRow:
    """Build the row for a record, without its body.

    The version is `generation.counter` for a fact and the revision number for a document.
    """
    parsed_key = classify_key(record.key)
    is_fact = parsed_key is not None and parsed_key.record_type.is_fact
    version = str(record.version.major)
    if is_fact:
        version += f".{record.version.minor}"
    return RecordRow(
        key=record.key,
        version=version,
        author=describe_member(members, member_id(record.author)),
        size=len(record.body or b""),
        digest=content_hash(record).hex(),
    )


def decode_body_for_display(body: bytes) -> tuple[Any, int]:
    """Return a body as structured data, text or hex, and the number of bytes that this shows."""
    with suppress(InputError):
        expanded = _decompress(body)
        value = decode(expanded, thing="body")
        if isinstance(value, (dict, list)):
            return to_serializable(hex_encode_bytes(value)), len(expanded)
    with suppress(UnicodeDecodeError):
        return body.decode(), len(body)
    return body.hex(), len(body)


def _decompress(body: bytes) -> bytes:
    """Expand a small compressed body, such as a host's fleet report, and keep any other."""
    with suppress(zlib.error):
        return zlib.decompressobj().decompress(body, limits.MIB) or body
    return body


def hex_encode_bytes(value: Any) -> Any:
    """Recursively convert bytes to hex strings so that the value can be encoded as JSON."""
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, Mapping):
        return {
            key.hex() if isinstance(key, bytes) else key: hex_encode_bytes(item)
            for key, item in value.items()
        }
    return [hex_encode_bytes(item) for item in value] if isinstance(value, list) else value
