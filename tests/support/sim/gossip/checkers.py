"""Invariants of the gossip simulator, whose membership protocol is based on SWIM.

A member describes itself in a signed announcement, which is versioned by its generation (a boot
counter) and incarnation. A fact is a replicated record that only the member it describes may write.

These safety invariants are checked after every event:

- A member's (generation, incarnation) never decreases in any view.
- A member never considers itself dead, and refutes claims that it is.
- Announcements and records have valid signatures, and only a fact's owner changes it.
- An author never publishes two bodies with the same version.
- A member keeps the highest version of each record.
- A departed or forgotten member does not return in the same generation.
- Packets, frames, queues and record histories stay within their limits.

To stay cheap, these checks read only what the event's effects report as changed. `sweep` looks for
unreported changes. Liveness is checked after the faults: all running members must have the same
records, and see exactly the running members as alive, with their current announcements.

The checkers are read-only, and share no rules with production except signature verification.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from hashlib import blake2b
from math import ceil, log10
from typing import Any, Final

from msgpack import packb

from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.keys.identity import verify_announcement, verify_record
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import (
    Effect,
    MemberChanged,
    MemberExpired,
    MemberHealth,
    MemberId,
    Packet,
    Record,
    RecordAccepted,
    SendDatagram,
    WriteFrame,
)
from supervisor.gossip.wire.codec import size_of
from tests.support.sim.gossip.host import Host, ProcessState
from tests.support.sim.gossip.ring import Ring

# This fits the MTU of every common network. It is deliberately independent of the codec's limit.
DATAGRAM_MAX: Final = 1_400
FRAME_MAX: Final = 256 * 1024
# Two queued broadcasts for each member and record of the largest ring, regardless of the node's own
# limit.
BROADCASTS_MAX: Final = 20_000
STREAMS_MAX: Final = 16  # Eight in each direction.
HISTORY_MAX: Final = 11
HEADER_SIZE: Final = 130  # The size of an empty encrypted packet.

Incarnation = tuple[int, int]  # (generation, incarnation)
VersionedDigest = tuple[int, int, bytes]  # (version major, minor, digest of the body)


class InvariantError(AssertionError):
    """A violation of the invariant whose name is `rule`."""

    def __init__(self, rule: str, text: str) -> None:
        super().__init__(f"{rule}: {text}")
        self.rule = rule


class ObservedProcess:
    """What one process has sent and reported so far."""

    __slots__ = (
        "departed",
        "forgotten",
        "latest_versions",
        "node",
        "own_incarnation",
        "processed_packets",
        "sent",
        "views",
    )

    def __init__(self, node: Node) -> None:
        self.node = node
        self.own_incarnation: Incarnation = (0, -1)
        self.views: dict[MemberId, Incarnation] = {}
        self.departed: dict[MemberId, int] = {}  # id -> generation
        self.forgotten: dict[MemberId, int] = {}
        self.latest_versions: dict[str, VersionedDigest] = {}
        self.processed_packets: set[tuple[MemberId, int, int]] = set()
        # How often each record was sent in a datagram.
        self.sent: Counter[tuple[str, int, int, bytes]] = Counter()


def hash_body(record: Record) -> bytes:
    """Hash a record's body, distinguishing None from an empty body."""
    return blake2b(b"\0" if record.body is None else b"\1" + record.body, digest_size=16).digest()


def get_frame_size(frame: Any) -> int:
    """Return a frame's size on the wire, or its serialized size if it is not encoded."""
    return len(frame if isinstance(frame, bytes) else packb(frame))


def has_responded(packet: Packet, effects: list[Effect]) -> bool:
    """Return whether the effects include a response with the packet's sequence number."""
    return any(
        type(effect) is SendDatagram and effect.data.seq == packet.seq != 0 for effect in effects
    )


class SafetyChecker:
    """A ring listener that checks the safety invariants after every event."""

    def __init__(self, ring: Ring) -> None:
        self.ring = ring
        self.checked = 0
        self._processes: dict[str, ObservedProcess] = {}
        # (key, version, author) -> digest
        self._bodies: dict[tuple[str, int, int, bytes], bytes] = {}
        # (public, generation, incarnation, session) -> signature
        self._announcement_signatures: dict[tuple[bytes, int, int, bytes], bytes] = {}
        # Two processes have shared each of these keys, so they may contradict each other.
        self._cloned_keys: set[bytes] = set()

    def allow_clone(self, public_key: bytes) -> None:
        """Tolerate conflicting records from a key that two processes now share."""
        self._cloned_keys.add(public_key)

    def __call__(self, host: Host, event: str, payload: Any, effects: list[Effect]) -> None:
        self.checked += 1
        process = self._processes.get(host.name)
        if process is None or process.node is not host.node:
            process = self._processes[host.name] = ObservedProcess(host.node)
        if event == "crash":
            return
        for effect in effects:
            match effect:
                case MemberChanged():
                    self._check_member_change(host, process, effect)
                case RecordAccepted(record):
                    self._check_accepted_record(host, process, record)
                case MemberExpired(member):
                    self._forget_facts(process, member)
                case SendDatagram(_, data):
                    self._check_sent_datagram(host, process, data)
                case WriteFrame(_, data) if get_frame_size(data) > FRAME_MAX:
                    raise InvariantError(
                        "frames within limits", f"{host.name} wrote {get_frame_size(data)} bytes"
                    )
                case _:
                    pass
        self._check_own_state(host, process, payload if event == "receive" else None, effects)
        node = host.node
        if node.broadcasts.count > BROADCASTS_MAX:
            raise InvariantError(
                "queues within limits", f"{host.name} has {node.broadcasts.count} queued broadcasts"
            )
        if len(host.stream_ends) > STREAMS_MAX:
            raise InvariantError(
                "queues within limits", f"{host.name} has {len(host.stream_ends)} streams"
            )

    # --- The host's own state

    def _check_own_state(
        self, host: Host, process: ObservedProcess, data: Any, effects: list[Effect]
    ) -> None:
        node = host.node
        me = node.own_announcement
        incarnation = (me.generation, me.incarnation)
        if incarnation < process.own_incarnation:
            raise InvariantError(
                "incarnations never decrease",
                f"{host.name} was at {process.own_incarnation} and is at {incarnation}",
            )
        if incarnation != process.own_incarnation:
            process.own_incarnation = incarnation
            self._check_own_announcement(host, me)
        own_entry = node.members.get(host.id)
        if own_entry is None or (own_entry.health is not MemberHealth.ALIVE and not me.departing):
            health = "nothing" if own_entry is None else own_entry.health.name
            raise InvariantError(
                "no member considers itself dead", f"{host.name} sees itself as {health}"
            )
        if type(data) is Packet and data.to == host.id:
            self._check_received_packet(host, process, data, effects)
        elif type(data) is Packet and data.to and has_responded(data, effects):
            raise InvariantError(
                "misaddressed packets are ignored",
                f"{host.name} responded to a packet for {data.to.hex()[:8]}",
            )

    def _check_received_packet(
        self, host: Host, process: ObservedProcess, packet: Packet, effects: list[Effect]
    ) -> None:
        """Check that a host ignores duplicates, and refutes claims that it is suspect or dead."""
        packet_id = (packet.sender, packet.generation, packet.counter)
        if packet_id in process.processed_packets:
            if has_responded(packet, effects):
                raise InvariantError(
                    "duplicate packets are ignored",
                    f"{host.name} answered packet {packet.counter} of {packet.sender.hex()[:8]} "
                    "again",
                )
            return
        sender = host.node.members.get(packet.sender)
        if sender is None or sender.generation != packet.generation:
            return
        process.processed_packets.add(packet_id)
        incarnation = (
            host.node.own_announcement.generation,
            host.node.own_announcement.incarnation,
        )
        if host.node.own_announcement.departing:
            return
        for claim in packet.claims:
            claimed = (claim.generation, claim.incarnation)
            if (
                claim.subject == host.id
                and claim.generation == incarnation[0]
                and claimed >= incarnation
            ):
                raise InvariantError(
                    "a claim about oneself is refuted",
                    f"{host.name} at {incarnation} did not refute {claim}",
                )

    def _check_own_announcement(self, host: Host, announcement: Any) -> None:
        """Check that a process never signs two different announcements for one incarnation."""
        key = (
            announcement.public_key,
            announcement.generation,
            announcement.incarnation,
            announcement.session,
        )
        if (
            self._announcement_signatures.setdefault(key, announcement.signature)
            != announcement.signature
        ):
            raise InvariantError(
                "one announcement at one incarnation",
                f"{host.name} signed two announcements at {key[1:3]}",
            )

    # --- The host's view of other members

    def _check_member_change(
        self, host: Host, process: ObservedProcess, change: MemberChanged
    ) -> None:
        member = host.node.members.get(change.member)
        if change.health is None:
            view = process.views.pop(change.member, None)
            if view is not None:
                process.forgotten[change.member] = view[0]
            return
        if member is None:
            return  # The member was forgotten later in the same event.
        announcement = member.announcement
        incarnation = (announcement.generation, announcement.incarnation)
        if incarnation < process.views.get(change.member, (0, -1)):
            raise InvariantError(
                "incarnations never decrease",
                f"{host.name} saw {announcement.name} at {process.views[change.member]}, "
                f"and now at {incarnation}",
            )
        if incarnation != process.views.get(change.member):
            if blake2b(announcement.public_key, digest_size=16).digest() != change.member:
                raise InvariantError(
                    "an id is a key's fingerprint",
                    f"{host.name} has the wrong ID for {announcement.name}",
                )
            if not verify_announcement(announcement, self.ring.id, self.ring.verify):
                raise InvariantError(
                    "announcements are authentic",
                    f"{host.name} accepted a forged announcement of {announcement.name}",
                )
        process.views[change.member] = incarnation
        if member.health is MemberHealth.DEPARTED:
            process.departed[change.member] = max(
                announcement.generation, process.departed.get(change.member, 0)
            )
        elif announcement.generation <= process.departed.get(change.member, 0):
            raise InvariantError(
                "departed members do not return",
                f"{host.name} sees {announcement.name} as {member.health.name} again",
            )
        if announcement.generation <= process.forgotten.get(change.member, 0):
            raise InvariantError(
                "forgotten members do not return",
                f"{host.name} sees {announcement.name} as {member.health.name} again",
            )

    # --- Records

    def _check_accepted_record(self, host: Host, process: ObservedProcess, record: Record) -> None:
        key, version = record.key, record.version
        # Reset the count, because a forgotten member's record can be accepted again.
        process.sent[key, *version, record.author] = 0
        context = f"{host.name} holds {key} at {version.major}.{version.minor}"
        if not verify_record(record, self.ring.id, self.ring.verify):
            raise InvariantError("records are authentic", f"{context}, whose signature is invalid")
        author = blake2b(record.author, digest_size=16).digest()
        if key.startswith("member/") and key.split("/")[1] != author.hex():
            raise InvariantError(
                "records are authentic", f"{context}, which {author.hex()[:8]} has written"
            )
        entry = (version.major, version.minor, hash_body(record))
        first_digest = self._bodies.setdefault((key, *version, record.author), entry[2])
        if first_digest != entry[2] and record.author not in self._cloned_keys:
            raise InvariantError(
                "one body at one version", f"{context}, and its author has another body there"
            )
        current = host.node.records.get(key)
        if current is None:
            if key.startswith("member/"):
                return  # The same event removed the member or raised its minimum version.
            raise InvariantError(
                "records are not lost", f"{host.name} learned {key} and does not hold it"
            )
        head = (current.version.major, current.version.minor, hash_body(current))
        highest = max(entry, process.latest_versions.get(key, entry))[:2]
        if head[:2] < highest:
            raise InvariantError(
                "record versions never decrease",
                f"{host.name} had {key} at {highest}, but now has {head[:2]}",
            )
        process.latest_versions[key] = head
        if len(host.node.records.history(key)) > HISTORY_MAX:
            raise InvariantError(
                "histories are bounded",
                f"{host.name} holds {len(host.node.records.history(key))} of {key}",
            )

    def _forget_facts(self, process: ObservedProcess, member: MemberId) -> None:
        prefix = f"member/{member.hex()}/"
        for key in [key for key in process.latest_versions if key.startswith(prefix)]:
            del process.latest_versions[key]

    # --- Limits

    def _check_sent_datagram(self, host: Host, process: ObservedProcess, data: Any) -> None:
        if type(data) is not Packet:
            size = len(data)
        elif not (data.announcements or data.claims or data.records or data.notices):
            return
        else:
            self._check_retransmissions(host, process, data)
            size = HEADER_SIZE + sum(size_of(item) for items in data[9:] for item in items)
        if size > DATAGRAM_MAX:
            raise InvariantError("packets within limits", f"{host.name} sent {size} bytes")

    def _check_retransmissions(self, host: Host, process: ObservedProcess, packet: Packet) -> None:
        """Check SWIM's retransmission limit, based on the largest size that the ring has had."""
        for record in packet.records:
            entry = (record.key, *record.version, record.author)
            process.sent[entry] += 1
            if process.sent[entry] > self.ring.preset.retransmit_multiplier * ceil(
                log10(len(self._processes) + 1)
            ):
                raise InvariantError(
                    "retransmission limit",
                    f"{host.name} sent {record.key} {process.sent[entry]} times",
                )

    def sweep(self) -> None:
        """Check that no host's view has regressed without a corresponding effect."""
        for host in self.ring.up:
            process = self._processes.get(host.name)
            if process is None or process.node is not host.node:
                continue
            for member in host.node.members:
                incarnation = (member.announcement.generation, member.announcement.incarnation)
                if (
                    member.id != host.id
                    and member.id in process.views
                    and incarnation < process.views[member.id]
                ):
                    raise InvariantError(
                        "incarnations never decrease",
                        f"{host.name} silently holds {incarnation} of {member.announcement.name}",
                    )


def list_differences(ring: Ring) -> list[str]:
    """Return up to five reasons why the running members have not converged."""
    hosts = [
        host
        for host in ring.up
        if host.state is ProcessState.UP and not host.node.own_announcement.departing
    ]
    return [*view_differences(hosts), *record_differences(hosts)][:5]


def view_differences(hosts: list[Host]) -> Iterable[str]:
    """Yield a description of each outdated or inconsistent entry in the hosts' member lists."""
    ids = {host.id: host for host in hosts}
    if len(ids) < len(hosts):
        yield "two processes have one identity"
    for host in hosts:
        yield from _view_differences(host, ids)
    for host in hosts[1:]:
        if host.node.members.digest != hosts[0].node.members.digest:
            views = [
                {member.id: member for member in peer.node.members} for peer in (host, hosts[0])
            ]
            disputed = [
                views[0].get(member_id) or views[1][member_id]
                for member_id in views[0].keys() | views[1].keys()
                if _differ(views[0], views[1], member_id)
            ]
            names = sorted(member.announcement.name for member in disputed)
            yield f"{host.name} and {hosts[0].name} differ about {' '.join(names)}"


def _differ(
    first: dict[MemberId, RingMember], second: dict[MemberId, RingMember], member_id: MemberId
) -> bool:
    return (
        member_id not in first
        or member_id not in second
        or first[member_id].standing != second[member_id].standing
    )


def _view_differences(host: Host, ids: dict[MemberId, Host]) -> Iterable[str]:
    for member_id, other in ids.items():
        member = host.node.members.get(member_id)
        if member is None:
            yield f"{host.name} does not know {other.name}"
        elif member.health is not MemberHealth.ALIVE:
            yield f"{host.name} sees {other.name} as {member.health.name}"
        elif member.announcement != other.node.own_announcement:
            yield f"{host.name} has an outdated announcement of {other.name}"
    for member in host.node.members:
        if member.id not in ids and member.health < MemberHealth.DEAD:
            yield (
                f"{host.name} holds {member.announcement.name} {member.health.name}, which does "
                "not run"
            )


def record_differences(hosts: list[Host]) -> Iterable[str]:
    """Yield each difference between the hosts' records, or from the facts a host published."""
    if not hosts:
        return
    # Keep the highest version of each key.
    records_by_host = [
        {record.key: record for record in host.node.records.iter_all()} for host in hosts
    ]
    for host, records in zip(hosts, records_by_host, strict=True):
        if records != records_by_host[0]:
            keys = sorted(
                key
                for key in records.keys() | records_by_host[0].keys()
                if records.get(key) != records_by_host[0].get(key)
            )
            yield f"{host.name} and {hosts[0].name} hold different records: {', '.join(keys[:3])}"
        elif host.node.records.digest != hosts[0].node.records.digest:
            yield f"{host.name} and {hosts[0].name} hold different histories"
        prefix = f"member/{host.id.hex()}/"
        published = {
            key.removeprefix(prefix): records[key].body for key in host.node.records.keys(prefix)
        }
        expected = dict(host.disk.facts)
        if {key: published.get(key) for key in expected} != expected or any(
            key not in expected for key in published if key != "floor"
        ):
            yield f"{host.name} publishes {sorted(published)} instead of {sorted(expected)}"
