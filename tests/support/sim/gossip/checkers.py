"""Invariants of a simulated ring: safety after every event, liveness after the faults.

A safety check reads only what the event's node has changed according to its effects, so it is cheap
enough for every event. `sweep` compares everything with the effects, and so finds changes without
an effect. A violation raises Broken with the rule's name.

Safety: (generation, incarnation) of a member never decreases, on itself or in another member's view
· a member does not believe that it is dead, and refutes such claims · announcements and records are
signed by their subject · only the author changes a fact · an author never publishes two bodies with
one version · a member keeps the greatest version of each key, and never goes back · histories are
limited · a departed or forgotten member does not return in the same generation · packets, frames
and queues are within their limits. Liveness: every running member sees exactly the running members
as alive, with their current announcements; records are equal.

The checkers do not change nodes or effects. They share no code with the production rules except the
signature.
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
from tests.support.sim.gossip.host import Host, Life
from tests.support.sim.gossip.ring import Ring

# fits one frame of every common network; deliberately not the codec's own limit
DATAGRAM_MAX: Final = 1_400
FRAME_MAX: Final = 256 * 1024
# queued items: two for each member and record of the largest ring, whatever the node's own limit is
NEWS_MAX: Final = 20_000
STREAMS_MAX: Final = 16  # eight in each direction
HISTORY_MAX: Final = 11
HEADER: Final = 130  # bytes of an empty packet: its fields and the seal

Order = tuple[int, int]  # (generation, incarnation)
Place = tuple[int, int, bytes]  # (version major, minor, digest of the body)


class Broken(AssertionError):  # noqa: N818 - a rule is broken, not an error of ours
    """A rule was violated; `rule` is its name."""

    def __init__(self, rule: str, text: str) -> None:
        super().__init__(f"{rule}: {text}")
        self.rule = rule


class ObservedProcess:
    """What one process has sent and reported so far."""

    __slots__ = ("departed", "forgotten", "heads", "mine", "node", "read", "sent", "views")

    def __init__(self, node: Node) -> None:
        self.node = node
        self.mine: Order = (0, -1)
        self.views: dict[MemberId, Order] = {}
        self.departed: dict[MemberId, int] = {}  # id -> generation
        self.forgotten: dict[MemberId, int] = {}
        self.heads: dict[str, Place] = {}
        self.read: set[tuple[MemberId, int, int]] = set()  # packets that were processed
        self.sent: Counter[tuple[str, int, int, bytes]] = Counter()  # records in datagrams


def digest(record: Record) -> bytes:
    """Digest of a record's body; None and empty differ."""
    return blake2b(b"\0" if record.body is None else b"\1" + record.body, digest_size=16).digest()


def weight(frame: Any) -> int:
    """Bytes of a frame on the wire; without encoding, its size before encryption."""
    return len(frame if isinstance(frame, bytes) else packb(frame))


def answered(packet: Packet, effects: list[Effect]) -> bool:
    """Whether the node answered a packet, with its sequence number."""
    return any(
        type(effect) is SendDatagram and effect.data.seq == packet.seq != 0 for effect in effects
    )


class Safety:
    """A listener of the ring: call it after every event."""

    def __init__(self, ring: Ring) -> None:
        self.ring = ring
        self.checked = 0
        self._processes: dict[str, ObservedProcess] = {}
        # (key, version, author) -> digest
        self._bodies: dict[tuple[str, int, int, bytes], bytes] = {}
        # (public, generation, incarnation, session) -> signature
        self._words: dict[tuple[bytes, int, int, bytes], bytes] = {}
        # public keys that two processes have had: they may contradict each other
        self._copied: set[bytes] = set()

    def copied(self, public: bytes) -> None:
        """Two processes have this key from now on, until one of them notices."""
        self._copied.add(public)

    def __call__(self, host: Host, verb: str, what: Any, effects: list[Effect]) -> None:
        self.checked += 1
        process = self._processes.get(host.name)
        if process is None or process.node is not host.node:
            process = self._processes[host.name] = ObservedProcess(host.node)
        if verb == "crash":
            return
        for effect in effects:
            match effect:
                case MemberChanged():
                    self._seen(host, process, effect)
                case RecordAccepted(record):
                    self._learned(host, process, record)
                case MemberExpired(member):
                    self._expired(process, member)
                case SendDatagram(_, data):
                    self._sent(host, process, data)
                case WriteFrame(_, data) if weight(data) > FRAME_MAX:
                    raise Broken("frames within limits", f"{host.name} wrote {weight(data)} bytes")
                case _:
                    pass
        self._myself(host, process, what if verb == "receive" else None, effects)
        node = host.node
        if node.broadcasts.count > NEWS_MAX:
            raise Broken(
                "queues within limits", f"{host.name} has {node.broadcasts.count} queued broadcasts"
            )
        if len(host.stream_ends) > STREAMS_MAX:
            raise Broken("queues within limits", f"{host.name} has {len(host.stream_ends)} streams")

    # --- about the host itself

    def _myself(
        self, host: Host, process: ObservedProcess, data: Any, effects: list[Effect]
    ) -> None:
        node = host.node
        me = node.own_announcement
        order = (me.generation, me.incarnation)
        if order < process.mine:
            raise Broken(
                "incarnations never go back", f"{host.name} was at {process.mine} and is at {order}"
            )
        if order != process.mine:
            process.mine = order
            self._announced(host, me)
        myself = node.members.get(host.id)
        if myself is None or (myself.health is not MemberHealth.ALIVE and not me.departing):
            held = "nothing" if myself is None else myself.health.name
            raise Broken("no member believes itself dead", f"{host.name} holds {held} of itself")
        if type(data) is Packet and data.to == host.id:
            self._read(host, process, data, effects)
        elif type(data) is Packet and data.to and answered(data, effects):
            raise Broken(
                "a packet for another is nobody's",
                f"{host.name} answered what was for {data.to.hex()[:8]}",
            )

    def _read(
        self, host: Host, process: ObservedProcess, packet: Packet, effects: list[Effect]
    ) -> None:
        """A processed packet: no duplicate, from a known sender. If it accuses this host, the host
        refutes it.
        """
        number = (packet.sender, packet.generation, packet.counter)
        if number in process.read:
            if answered(packet, effects):
                raise Broken(
                    "a packet counts once",
                    f"{host.name} answered packet {packet.counter} of {packet.sender.hex()[:8]} "
                    "again",
                )
            return
        sender = host.node.members.get(packet.sender)
        if sender is None or sender.generation != packet.generation:
            return
        process.read.add(number)
        order = (host.node.own_announcement.generation, host.node.own_announcement.incarnation)
        if host.node.own_announcement.departing:
            return
        for claim in packet.claims:
            doubted = (claim.generation, claim.incarnation)
            if claim.subject == host.id and claim.generation == order[0] and doubted >= order:
                raise Broken(
                    "a claim about oneself is refuted",
                    f"{host.name} at {order} leaves {claim} standing",
                )

    def _announced(self, host: Host, words: Any) -> None:
        """A process never sends two different announcements with one number."""
        key = (words.public_key, words.generation, words.incarnation, words.session)
        if self._words.setdefault(key, words.signature) != words.signature:
            raise Broken(
                "one announcement at one incarnation", f"{host.name} says two things at {key[1:3]}"
            )

    # --- about other members

    def _seen(self, host: Host, process: ObservedProcess, seen: MemberChanged) -> None:
        member = host.node.members.get(seen.member)
        if seen.health is None:
            view = process.views.pop(seen.member, None)
            if view is not None:
                process.forgotten[seen.member] = view[0]
            return
        if member is None:
            return  # reported, and forgotten later in the same event
        words = member.announcement
        order = (words.generation, words.incarnation)
        if order < process.views.get(seen.member, (0, -1)):
            raise Broken(
                "incarnations never go back",
                f"{host.name} held {process.views[seen.member]} of {words.name} and holds {order}",
            )
        if order != process.views.get(seen.member):
            if blake2b(words.public_key, digest_size=16).digest() != seen.member:
                raise Broken(
                    "an id is a key's fingerprint",
                    f"{host.name} takes {words.name} for somebody else",
                )
            if not verify_announcement(words, self.ring.id, self.ring.verify):
                raise Broken(
                    "announcements are their member's",
                    f"{host.name} holds words of {words.name} that it did not sign",
                )
        process.views[seen.member] = order
        if member.health is MemberHealth.DEPARTED:
            process.departed[seen.member] = max(
                words.generation, process.departed.get(seen.member, 0)
            )
        elif words.generation <= process.departed.get(seen.member, 0):
            raise Broken(
                "the departed stay away",
                f"{host.name} holds {words.name} {member.health.name} again",
            )
        if words.generation <= process.forgotten.get(seen.member, 0):
            raise Broken(
                "the forgotten stay away",
                f"{host.name} holds {words.name} {member.health.name} again",
            )

    # --- records

    def _learned(self, host: Host, process: ObservedProcess, record: Record) -> None:
        key, version = record.key, record.version
        # received again, after its member was forgotten for a while
        process.sent[key, *version, record.author] = 0
        where = f"{host.name} holds {key} at {version.major}.{version.minor}"
        if not verify_record(record, self.ring.id, self.ring.verify):
            raise Broken("records are their author's", f"{where}, which nobody has signed")
        author = blake2b(record.author, digest_size=16).digest()
        if key.startswith("member/") and key.split("/")[1] != author.hex():
            raise Broken(
                "records are their author's", f"{where}, which {author.hex()[:8]} has written"
            )
        place = (version.major, version.minor, digest(record))
        known = self._bodies.setdefault((key, *version, record.author), place[2])
        if known != place[2] and record.author not in self._copied:
            raise Broken(
                "one body at one version", f"{where}, and its author has another body there"
            )
        current = host.node.records.get(key)
        if current is None:
            if key.startswith("member/"):
                return  # its member was forgotten, or its minimum version raised, in the same event
            raise Broken("records are not lost", f"{host.name} learned {key} and does not hold it")
        head = (current.version.major, current.version.minor, digest(current))
        if head[:2] < max(place, process.heads.get(key, place))[:2]:
            raise Broken(
                "records do not go back",
                f"{host.name} had {key} at {max(place, process.heads.get(key, place))[:2]}, has "
                f"{head[:2]}",
            )
        process.heads[key] = head
        if len(host.node.records.history(key)) > HISTORY_MAX:
            raise Broken(
                "histories are bounded",
                f"{host.name} holds {len(host.node.records.history(key))} of {key}",
            )

    def _expired(self, process: ObservedProcess, member: MemberId) -> None:
        prefix = f"member/{member.hex()}/"
        for key in [key for key in process.heads if key.startswith(prefix)]:
            del process.heads[key]

    # --- limits

    def _sent(self, host: Host, process: ObservedProcess, data: Any) -> None:
        if type(data) is not Packet:
            size = len(data)
        elif not (data.announcements or data.claims or data.records or data.notices):
            return
        else:
            self._counted(host, process, data)
            size = HEADER + sum(size_of(item) for items in data[9:] for item in items)
        if size > DATAGRAM_MAX:
            raise Broken("packets within limits", f"{host.name} sent {size} bytes")

    def _counted(self, host: Host, process: ObservedProcess, packet: Packet) -> None:
        """A member sends one record only so many times: SWIM's limit for the largest ring that
        there has been.
        """
        for record in packet.records:
            place = (record.key, *record.version, record.author)
            process.sent[place] += 1
            if process.sent[place] > self.ring.preset.retransmit_multiplier * ceil(
                log10(len(self._processes) + 1)
            ):
                raise Broken(
                    "retransmission limit",
                    f"{host.name} sent {record.key} {process.sent[place]} times",
                )

    def sweep(self) -> None:
        """The complete state agrees with the reported effects."""
        for host in self.ring.up:
            process = self._processes.get(host.name)
            if process is None or process.node is not host.node:
                continue
            for member in host.node.members:
                order = (member.announcement.generation, member.announcement.incarnation)
                if (
                    member.id != host.id
                    and member.id in process.views
                    and order < process.views[member.id]
                ):
                    raise Broken(
                        "incarnations never go back",
                        f"{host.name} silently holds {order} of {member.announcement.name}",
                    )


def differences(ring: Ring) -> list[str]:
    """The reasons why the running members have no common view and equal records, at most a few
    sentences; empty if they have.
    """
    up = [
        host
        for host in ring.up
        if host.life is Life.UP and not host.node.own_announcement.departing
    ]
    return [*view_differences(up), *record_differences(up)][:5]


def view_differences(up: list[Host]) -> Iterable[str]:
    """Running hosts that do not see each other as alive with the current announcement, or see
    others as alive.
    """
    ids = {host.id: host for host in up}
    if len(ids) < len(up):
        yield "two processes have one identity"
    for host in up:
        yield from _view_differences(host, ids)
    for host in up[1:]:
        if host.node.members.digest != up[0].node.members.digest:
            views = [{each.id: each for each in one.node.members} for one in (host, up[0])]
            whom = [
                views[0].get(each) or views[1][each]
                for each in views[0].keys() | views[1].keys()
                if _differ(views[0], views[1], each)
            ]
            names = sorted(each.announcement.name for each in whom)
            yield f"{host.name} and {up[0].name} differ about {' '.join(names)}"


def _differ(
    one: dict[MemberId, RingMember], other: dict[MemberId, RingMember], whom: MemberId
) -> bool:
    return whom not in one or whom not in other or one[whom].standing != other[whom].standing


def _view_differences(host: Host, ids: dict[MemberId, Host]) -> Iterable[str]:
    for member_id, other in ids.items():
        member = host.node.members.get(member_id)
        if member is None:
            yield f"{host.name} does not know {other.name}"
        elif member.health is not MemberHealth.ALIVE:
            yield f"{host.name} holds {other.name} {member.health.name}"
        elif member.announcement != other.node.own_announcement:
            yield f"{host.name} holds older words of {other.name}"
    for member in host.node.members:
        if member.id not in ids and member.health < MemberHealth.DEAD:
            yield (
                f"{host.name} holds {member.announcement.name} {member.health.name}, which does "
                "not run"
            )


def record_differences(up: list[Host]) -> Iterable[str]:
    """Records that differ between members, or from the announcement of a running member."""
    if not up:
        return
    # the greatest version of each key
    held = [{record.key: record for record in host.node.records.iter_all()} for host in up]
    for host, its in zip(up, held, strict=True):
        if its != held[0]:
            keys = sorted(
                key for key in its.keys() | held[0].keys() if its.get(key) != held[0].get(key)
            )
            yield f"{host.name} and {up[0].name} hold different records: {', '.join(keys[:3])}"
        elif host.node.records.digest != up[0].node.records.digest:
            yield f"{host.name} and {up[0].name} hold different histories"
        prefix = f"member/{host.id.hex()}/"
        said = {key.removeprefix(prefix): its[key].body for key in host.node.records.keys(prefix)}
        wanted = dict(host.disk.facts)
        if {key: said.get(key) for key in wanted} != wanted or any(
            key not in wanted for key in said if key != "floor"
        ):
            yield f"{host.name} says {sorted(said)} and means {sorted(wanted)}"
