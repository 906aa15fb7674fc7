"""The state machine of one member of the ring.

The node takes events, time and randomness as input and returns effects, which are instructions such
as "send this packet". It is run by a driver or by a simulator. The protocol is SWIM with the
Lifeguard extensions. messages.py defines announcements, claims, generations and records.

- Every event method takes `now` from a monotonic clock and returns effects, which the caller must
  execute in order.
- `deadline()` returns the time at which `tick()` is due. Calling `tick()` earlier does nothing.
- Invalid input never raises an exception. It is rejected and counted by reason.
- A packet addressed to a different member ID is dropped, because network addresses can be reused.
- An unknown sender is pinged, subject to a rate limit, and never receives a response larger than
  its own packet.
- A call that arrives more than half a protocol period after the deadline means that the process was
  suspended, so all running timers are extended.

The node delegates to these modules:

- Probes: membership/failure_detector.py
- Member states: membership/member_state.py
- Broadcasts: broadcast_queue.py, gossip_rounds.py and packet_sender.py in membership/
- Joining: membership/join.py
- Streams: streams.py
- Records: record_exchange.py
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from random import Random
from typing import Any, Final

from steadlib.limits import RING_STREAM_IDLE_TIMEOUT_S
from supervisor.gossip.engine.core.record_exchange import RecordExchange
from supervisor.gossip.engine.core.streams import REFUSED_STREAM, Streams
from supervisor.gossip.formulas import push_pull_scale
from supervisor.gossip.keys import identity
from supervisor.gossip.keys.identity import MemberKey, Verify
from supervisor.gossip.keys.keyring import Reason, Refused, read_key_id
from supervisor.gossip.membership.broadcast_queue import BroadcastQueue
from supervisor.gossip.membership.failure_detector import FailureDetector
from supervisor.gossip.membership.gossip_rounds import GossipRounds
from supervisor.gossip.membership.indirect_ping import Relays
from supervisor.gossip.membership.join import JoinRequests
from supervisor.gossip.membership.local_health import LocalHealth
from supervisor.gossip.membership.member_state import MemberStates
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.membership.packet_sender import PacketSender, build_claim
from supervisor.gossip.membership.suspicion_timer import NEVER
from supervisor.gossip.messages import (
    ANY_RECEIVER,
    Address,
    Announcement,
    Effect,
    JournalNote,
    MemberHealth,
    MemberId,
    MessageKind,
    Packet,
    Record,
    UnknownKey,
)
from supervisor.gossip.presets import Preset
from supervisor.gossip.records.records import Records
from supervisor.gossip.wire.codec import Codec
from supervisor.gossip.wire.replay import ReplayWindows, slide_window

# The interval between sweeps that remove members that have been dead for hours.
SWEEP_INTERVAL_S: Final = 60.0
# Members learned from a push/pull sync are broadcast only if there are at most this many. Larger
# sets spread through further syncs.
MAX_REBROADCAST_MEMBERS: Final = 32
# The number of protocol periods for which syncs are repeated after a flood of changes, or after a
# sync has found a difference.
RESYNC_PERIODS: Final = 4
# A departure is sent immediately to this multiple of the normal gossip fan-out.
DEPARTURE_FANOUT: Final = 3
_NO_MEMBERS: Final[dict[MemberId, RingMember]] = {}


class Node:
    """The protocol state of the local ring member.

    `verify` checks signatures. A simulator with many members can pass a caching implementation.
    """

    def __init__(
        self,
        *,
        key: MemberKey,
        generation: int,
        session: bytes,
        address: Address,
        name: str,
        ring: bytes,
        preset: Preset,
        codec: Codec,
        rng: Random,
        records: Records,
        verify: Verify = identity.verify,
        previous_peers: Iterable[Announcement] = (),
    ) -> None:
        host, port = address
        own_announcement = identity.announce(
            key,
            ring=ring,
            generation=generation,
            incarnation=0,
            session=session,
            host=host,
            port=port,
            name=name,
        )
        self._id = key.id
        self._preset = preset
        self._codec = codec
        self._rng = rng
        self._counts: defaultdict[str, int] = defaultdict(int)
        self.records = records
        self.members = members = Members(key.id, own_announcement, 0.0)  # start() sets the time.
        self.broadcasts = BroadcastQueue()
        self._local_health = local_health = LocalHealth(
            preset.local_health_score_max if preset.lifeguard else 0
        )
        self._packet_sender = packet_sender = PacketSender(
            key.id, generation, codec, members, self.broadcasts, preset.retransmit_multiplier
        )
        self._states = states = MemberStates(
            key=key,
            ring=ring,
            verify=verify,
            preset=preset,
            members=members,
            broadcasts=self.broadcasts,
            packet_sender=packet_sender,
            local_health=local_health,
            counters=self._counts,
        )
        self._detector = FailureDetector(
            preset=preset,
            members=members,
            states=states,
            packet_sender=packet_sender,
            local_health=local_health,
            rng=rng,
            counters=self._counts,
        )
        self._relays = Relays(preset, packet_sender)
        self._rounds = GossipRounds(preset, members, self.broadcasts, packet_sender, rng)
        self._streams = Streams(
            members, records, codec, packet_sender, rng, self._counts, states.get_retention_s
        )
        self._record_exchange = RecordExchange(
            key, ring, members, records, self.broadcasts, states, packet_sender, generation
        )
        self._joins = JoinRequests(members, packet_sender, rng, self._counts, previous_peers)
        self._replays = ReplayWindows()
        self._received = 0
        # These two bound methods are cached because every packet needs them.
        self._get_member = members.by_id.get
        self._decode = codec.decode
        # The earliest deadline of all timers other than the probe timers.
        self._slow_timers_at = NEVER
        self._next_tick_at = NEVER  # The time at which `tick()` should next be called.
        self._suspended_after = NEVER  # A call after this time means that the process was paused.
        self._sweep_at = NEVER  # The next removal of long-dead members.
        self._sync_at = NEVER  # The next regular push/pull sync.
        self._retry_at = NEVER  # The next ping of a dead member.
        self._resync_at = NEVER  # The next extra sync.
        self._resync_until = 0.0  # Syncs are repeated until this time.
        # True between start() and depart(), when tick() is expected to be called on time.
        self._is_running = False

    # --- Queries

    @property
    def own_announcement(self) -> Announcement:
        """The local member's announcement."""
        return self.members.me.announcement

    @property
    def local_health_score(self) -> int:
        """The local health score, where 0 means healthy."""
        return self._local_health.score

    @property
    def counters(self) -> dict[str, int]:
        """Event counts since startup, by name. Rejected input is counted by reason."""
        refused = {
            f"refused record {reason}": count
            for reason, count in self.records.refusal_counts.items()
        }
        hot_path_counts = {
            "sent": self._packet_sender.sent_count,
            "received": self._received,
            "probes": self._detector.probe_count,
            "acks": self._detector.ack_count,
        }
        return {**self._counts, **hot_path_counts, **refused}

    def deadline(self) -> float:
        """Return the time at which `tick()` should next be called."""
        return self._next_tick_at

    def seconds_since_last_packet(self, now: float) -> float:
        """Return the seconds since the last packet from a peer, or 0 if there are no peers."""
        if not self.members.live_peers:
            return 0.0
        silent_since = max(self._detector.last_packet_at, self.members.me.health_changed_at)
        return max(0.0, now - silent_since)

    # --- Timers

    def start(self, now: float) -> list[Effect]:
        """Start the timers and ping a few previously known members. Call this method first."""
        preset, rng = self._preset, self._rng
        self._is_running = True
        self.members.me.health_changed_at = now
        # Delay the first probe by at least one period, so that hosts that boot together have time
        # to come up.
        self._detector.next_period_at = now + preset.period_s * (1 + rng.random())
        self._sweep_at = now + SWEEP_INTERVAL_S
        self._sync_at = now + self._choose_sync_interval()
        self._retry_at = now + preset.retry_dead_s * rng.random()
        self._record_exchange.apply_stored_departures(now)
        self._record_exchange.reconcile(now)
        self._joins.retry_previous_peers(self._detector.next_seq)
        return self._finish_call(now)

    def tick(self, now: float) -> list[Effect]:
        """Run the timers that have expired."""
        if now < self._next_tick_at or self._states.has_lost_identity:
            return []
        if now > self._suspended_after:
            self._recover_from_suspension(now)
        detector = self._detector
        if detector.next_deadline <= now:
            detector.handle_timeouts(now)
        if detector.next_period_at <= now:
            detector.begin_period(now)
        if self._slow_timers_at <= now or detector.needs_tcp_ping or not self.broadcasts.idle:
            self._tick_slow_timers(now)
        else:
            self._update_next_tick(now)
        return self._packet_sender.take_effects()

    def _tick_slow_timers(self, now: float) -> None:
        """Run the expired timers that fire less often than probes."""
        if self._relays.next_deadline <= now:
            self._relays.handle_timeouts(now)
        if self._states.suspicions.next_deadline <= now:
            self._states.expire_suspicions(now)
        if self._streams.next_deadline <= now:
            self._streams.handle_timeouts(now)
        if self._retry_at <= now:
            self._retry_dead_member(now)
        if self._sync_at <= now or self._resync_at <= now:
            self._start_sync(now)
        if self._sweep_at <= now:
            self._sweep_members(now)
        self._run_follow_ups(now)

    def _update_next_tick(self, now: float) -> None:
        """Set the next deadline from the probe timers and the cached `_slow_timers_at` deadline.

        A deadline can be in the past when a suspicion has just been confirmed. It is clamped to
        `now` so that it is not mistaken for a suspension of the process.
        """
        detector = self._detector
        due = detector.next_period_at
        if detector.next_deadline < due:
            due = detector.next_deadline
        if self._slow_timers_at < due:
            due = self._slow_timers_at
        if due < now:
            due = now
        self._next_tick_at = due
        self._suspended_after = due + 0.5 * self._preset.period_s if self._is_running else NEVER

    def _run_follow_ups(self, now: float) -> None:
        """Run the follow-up work for the current event and recompute all deadlines."""
        states, detector = self._states, self._detector
        while states.newly_suspected:
            detector.probe_suspect(states.newly_suspected.pop(), now)
        while detector.needs_tcp_ping:
            probe = detector.needs_tcp_ping.pop()
            self._streams.ping(probe.member, probe.seq, now)
        if self._rounds.next_deadline <= now:
            self._rounds.run_round(now, detector.next_seq())
            if self.broadcasts.flooded:
                self._resync_until = now + RESYNC_PERIODS * self._preset.period_s
                self._schedule_sync(now)
        self._slow_timers_at = min(
            self._rounds.next_deadline,
            states.suspicions.next_deadline,
            self._relays.next_deadline,
            self._streams.next_deadline,
            self._retry_at,
            self._sync_at,
            self._resync_at,
            self._sweep_at,
        )
        self._update_next_tick(now)

    def _recover_from_suspension(self, now: float) -> None:
        """Recover from a suspension of this process.

        Extend all timers, and schedule a sync with a peer to catch up on missed broadcasts.
        """
        suspended_s = now - self._next_tick_at
        self._suspended_after = NEVER
        if not self._preset.lifeguard:
            return
        self._counts["slept"] += 1
        self._local_health.worsen()
        self._detector.extend_deadlines(suspended_s)
        self._states.suspicions.extend_deadlines(suspended_s, now)
        self._relays.extend_deadlines(suspended_s)
        self._streams.extend_deadlines(suspended_s)
        if suspended_s > self._preset.period_s:
            self._resync_until = now + RESYNC_PERIODS * self._preset.period_s
            self._schedule_sync(now)
        self._packet_sender.effects.append(
            JournalNote(
                self._id.hex(),
                f"this supervisor was suspended for {suspended_s:.1f} s; "
                "failure detection ignores that period",
            )
        )
        self._run_follow_ups(now)

    def _retry_dead_member(self, now: float) -> None:
        """Ping a random dead member, attaching the claim that it is dead.

        If a network partition has healed, the member refutes the claim and a push/pull sync
        follows.
        """
        self._retry_at = now + self._preset.retry_dead_s
        self._joins.retry_previous_peers(self._detector.next_seq)
        dead = self.members.dead
        if dead:
            self._counts["retries"] += 1
            self._packet_sender.send_to(
                MessageKind.PING,
                dead[int(self._rng.random() * len(dead))],
                self._detector.next_seq(),
            )

    def _start_sync(self, now: float) -> None:
        """Start a push/pull sync with a random member."""
        if self._resync_at <= now:
            self._resync_at = NEVER
        if self._sync_at <= now:
            self._sync_at = now + self._choose_sync_interval()
        for member in self._detector.sample_members(1):
            self._streams.sync(member, now)
        if now < self._resync_until:
            self._schedule_sync(now + self._preset.period_s)

    def _choose_sync_interval(self) -> float:
        """Return the seconds until the next regular sync, with 25% of random jitter."""
        interval_s = self._preset.push_pull_interval_s * push_pull_scale(self.members.live_count)
        return interval_s * (0.75 + 0.5 * self._rng.random())

    def _schedule_sync(self, now: float) -> None:
        """Schedule a push/pull sync at a random time within the next protocol period."""
        if self._resync_at == NEVER:
            self._resync_at = now + self._preset.period_s * self._rng.random()

    def _sweep_members(self, now: float) -> None:
        self._sweep_at = now + SWEEP_INTERVAL_S
        for member_id in self._states.forget_old(now):
            self.records.drop_member(member_id)

    # --- Datagrams

    def receive(self, data: Any, source: Address, now: float) -> list[Effect]:
        """Process an incoming datagram."""
        if now > self._suspended_after:
            self._recover_from_suspension(now)
        try:
            packet = self._decode(data)
        except Refused as refused:
            self._counts[f"refused {refused.reason}"] += 1
            return [UnknownKey(source, read_key_id(data))] if refused.reason is Reason.KEY else []
        # One unpacking is cheaper than many attribute reads on this hot path.
        (
            sender,
            generation,
            counter,
            receiver,
            epoch,
            kind,
            seq,
            _,
            _,
            announcements,
            claims,
            records,
            notices,
        ) = packet
        member = self._get_member(sender)
        if (
            receiver != self._id
            or member is None
            or generation != member.generation
            or announcements
        ):
            member = self._identify_sender(packet, member, source, now)
            if member is None:
                return self._finish_call(now)
        else:
            # This is the hot path: a known member has sent a packet without announcements.
            window = member.replay_window
            if window is None and self._replays:
                window = self._replays.pop_window(sender, generation)
            window = slide_window(window, counter)
            if window is None:
                self._counts[f"refused {Reason.REPLAY}"] += 1
                return []
            member.replay_window = window
        self._received += 1
        detector = self._detector
        detector.last_packet_at = now
        if epoch > detector.highest_epoch:
            detector.observe_epoch(epoch)
        if (
            claims
            or records
            or notices
            or kind > MessageKind.ACK  # Any kind other than PING and ACK.
            or member.health is not MemberHealth.ALIVE
        ):
            self._receive_gossip(packet, member, source, now)
            return self._finish_call(now)
        if kind == MessageKind.PING:
            self._send_plain_ack(member, source, seq, now)
        elif detector.handle_ack(seq, sender):
            self._update_next_tick(now)
        else:
            self._handle_ack(member, seq, now)
        if not self.broadcasts.idle:
            self._run_follow_ups(now)
        return self._packet_sender.take_effects()

    def _receive_gossip(
        self, packet: Packet, member: RingMember, source: Address, now: float
    ) -> None:
        """Process any packet other than a plain ping or ACK from a live member."""
        states, kind, seq = self._states, packet.kind, packet.seq
        if (
            member.health is MemberHealth.DEPARTED
            and not member.announcement.departing
            and now > member.last_packet_at + RING_STREAM_IDLE_TIMEOUT_S
        ):
            # A removed member that is still sending has not yet learned of its removal.
            self._streams.sync(member, now)
        # The hot path skips this field because it is only read for members that are not alive.
        member.last_packet_at = now
        states.is_accused = False
        for claim in packet.claims:
            states.receive_claim(claim, now, member)
        self._record_exchange.receive(packet.records, now, member)
        if packet.notices:
            self._streams.fetch(
                member, self._record_exchange.find_missing_keys(packet.notices), now
            )
        if kind == MessageKind.PING:
            self._handle_ping(member, source, seq)
        elif kind == MessageKind.ACK:
            self._handle_ack(member, seq, now)
        elif kind == MessageKind.PING_REQ:
            self._relay_ping(member, source, seq, packet.target, now)
        elif kind == MessageKind.NACK:
            self._detector.handle_nack(seq, member.id)

    def _finish_call(self, now: float) -> list[Effect]:
        """Finish a call outside the hot path and return its effects.

        This may be the first call after a suspension, which must be detected before the deadlines
        are recomputed.
        """
        if now > self._suspended_after:
            self._recover_from_suspension(now)
        if self._states.has_lost_identity:
            # This process has lost its identity, so it ignores all further packets.
            self._get_member = _NO_MEMBERS.get
            self._next_tick_at = NEVER
        else:
            self._run_follow_ups(now)
        return self._packet_sender.take_effects()

    def _identify_sender(
        self, packet: Packet, member: RingMember | None, source: Address, now: float
    ) -> RingMember | None:
        """Process the packet's announcements and return its sender from the member table.

        Return None if the rest of the packet should be ignored.
        """
        sender, generation = packet.sender, packet.generation
        if self._states.has_lost_identity:
            return None
        is_join_request = packet.to == ANY_RECEIVER and packet.kind == MessageKind.PING
        if packet.to != self._id and not is_join_request:
            self._counts[f"refused {Reason.RECEIVER}"] += 1
            return None
        if not self._is_fresh(packet, member):
            self._counts[f"refused {Reason.REPLAY}"] += 1
            # Respond in the same way as to a clone that has the same generation.
            if member is not None and is_from_clone(packet, member.announcement):
                self._joins.send_newer_announcement(member, source, now)
            return None
        if member is not None and generation < member.generation:
            self._counts["refused generation"] += 1
            self._joins.send_newer_announcement(member, source, now)
            return None
        self._apply_announcements(packet, member, source, now)
        # The sender is a clone, that is, another process that uses this member's key.
        if sender == self._id:
            self._joins.send_newer_announcement(self.members.me, source, now)
            return None
        member = self.members.get(sender)
        if member is None or member.generation != generation:
            self._counts["strangers"] += 1
            self._joins.ping_unknown_sender(source, self._detector.next_seq(), now)
            return None
        if member.replay_window is None:
            member.replay_window = self._replays.pop_window(sender, generation)
        if packet.to == ANY_RECEIVER:
            self._respond_to_join_request(packet, member, source)
            return None
        return member

    def _apply_announcements(
        self, packet: Packet, member: RingMember | None, source: Address, now: float
    ) -> None:
        """Apply a packet's announcements, and sync with its sender if it was considered dead."""
        source_host, source_port = source
        sender_label = (
            member.display_name if member is not None else f"{source_host} port {source_port}"
        )
        for announcement in packet.announcements:
            announced = self._states.receive_announcement(announcement, now, sender_label)
            if (
                announced is not None
                and announced in self._states.recovered
                and announced.id == packet.sender
            ):
                self._streams.sync(announced, now)
        self._states.recovered.clear()

    def _respond_to_join_request(self, packet: Packet, member: RingMember, source: Address) -> None:
        """Acknowledge a join request, including any claim that the sender must refute.

        Source addresses can be spoofed. Only the local announcement is sent, so that the response
        is not much larger than the request.
        """
        claims = (
            ()
            if member.health in (MemberHealth.ALIVE, MemberHealth.DEPARTED)
            else (build_claim(member, self._id),)
        )
        self._packet_sender.send(
            MessageKind.ACK,
            packet.sender,
            source,
            packet.seq,
            announcements=(self.own_announcement,),
            claims=claims,
            broadcasts=False,
        )

    def _send_plain_ack(self, member: RingMember, source: Address, seq: int, now: float) -> None:
        self._packet_sender.send_plain(MessageKind.ACK, member.id, source, seq)
        # The sender is either a clone of the member or a host with several addresses.
        if source != member.address:
            self._joins.send_newer_announcement(member, source, now)

    def _is_fresh(self, packet: Packet, member: RingMember | None) -> bool:
        """Record the packet's counter and return False if the packet is a replay.

        Each member has its own replay window. Unknown senders share one table.
        """
        if member is None or packet.generation != member.generation or member.replay_window is None:
            return self._replays.accept(packet.sender, packet.generation, packet.counter)
        window = slide_window(member.replay_window, packet.counter)
        if window is not None:
            member.replay_window = window
        return window is not None

    def _handle_ping(self, member: RingMember, source: Address, seq: int) -> None:
        if member.health is MemberHealth.ALIVE and not self._states.is_accused:
            self._packet_sender.send(MessageKind.ACK, member.id, source, seq)
        else:
            self._packet_sender.send_to(
                MessageKind.ACK,
                member,
                seq,
                destination=source,
                include_refutation=self._states.is_accused,
            )

    def _handle_ack(self, member: RingMember, seq: int, now: float) -> None:
        if self._detector.handle_ack(seq, member.id) or self._relays.handle_ack(seq, member.id):
            self._run_follow_ups(now)
        elif self._joins.handle_ack(seq, now):
            self._streams.sync(member, now)
            self._run_follow_ups(now)

    def _relay_ping(
        self, member: RingMember, source: Address, seq: int, target: MemberId, now: float
    ) -> None:
        target_member = self.members.get(target)
        if (
            target_member is None
            or target_member is self.members.me
            or not self._relays.begin(
                member, source, seq, target_member, self._detector.next_seq(), now
            )
        ):
            self._counts["refused relays"] += 1

    # --- Joining and leaving

    def join(self, addresses: Iterable[Address], now: float) -> list[Effect]:
        """Send join requests to the addresses that do not belong to live members.

        The caller is responsible for retrying.
        """
        for address in addresses:
            self._joins.request(address, self._detector.next_seq(), now)
        return self._packet_sender.take_effects()

    def sync_with(self, member_ids: Iterable[MemberId], now: float) -> list[Effect]:
        """Start a push/pull sync with each of these members."""
        for member in filter(None, map(self.members.get, member_ids)):
            if member is not self.members.me:
                self._streams.sync(member, now)
        return self._finish_call(now)

    def depart(self, now: float) -> list[Effect]:
        """Announce that this member is leaving. The node keeps working until it is discarded."""
        self._is_running = False
        if not self.own_announcement.departing:
            self._states.announce_self(self.own_announcement.incarnation + 1, now, departing=True)
            for member in self._detector.sample_members(
                DEPARTURE_FANOUT * self._preset.gossip_fanout
            ):
                # No later packet follows, so queued records must not take the announcement's place.
                self._packet_sender.send(
                    MessageKind.GOSSIP,
                    member.id,
                    member.address,
                    announcements=(self.own_announcement,),
                )
        return self._finish_call(now)

    def change_address(self, host: str, now: float) -> list[Effect]:
        """Announce a new local address and retry the previously known members from it."""
        if not self.own_announcement.departing and host != self.own_announcement.host:
            self._states.announce_self(
                self.own_announcement.incarnation + 1, self.members.me.health_changed_at, host=host
            )
            self._joins.retry_previous_peers(self._detector.next_seq)
        return self._finish_call(now)

    # --- Records

    def advance_generation(self, generation: int, now: float) -> list[Effect]:
        """Switch to a higher generation in response to an `IdentityContested` effect.

        The caller must persist the new generation first.
        """
        self._packet_sender.generation = generation
        self._states.announce_self(
            incarnation=0, now=self.members.me.health_changed_at, generation=generation
        )
        self._record_exchange.advance_generation(generation)
        return self._finish_call(now)

    def publish(self, facts: Mapping[str, bytes], now: float) -> list[Effect]:
        """Replace the local member's facts, withdrawing any that are not in `facts`.

        The keys do not include the `member/<id>/` prefix.
        """
        self._record_exchange.publish(facts)
        return self._finish_call(now)

    def draft(
        self,
        key: str,
        body: bytes | None,
        *,
        expect: int | None,
        now: float,
        revision: int | None = None,
    ) -> Record:
        """Create the next revision of a document, or the given revision, without applying it.

        The caller must persist the record and then pass it to `adopt()`.
        """
        return self._record_exchange.draft(key, body, expect=expect, revision=revision)

    def draft_removal(
        self, member_id: MemberId, reason: str, now: float, *, is_final: bool = False
    ) -> Record:
        """Draft a document that removes a member from the ring.

        The caller adopts it like any other draft. Raise NotFoundError if the member is unknown.
        """
        return self._record_exchange.draft_removal(member_id, reason, is_final=is_final)

    def adopt(self, record: Record, now: float) -> list[Effect]:
        """Apply and broadcast a locally drafted document after it has been persisted."""
        return [*self.merge_document(record, now), *self.flush(now)]

    def merge_document(self, record: Record, now: float) -> list[Effect]:
        """Apply a document without sending anything. Call `flush()` after executing the effects."""
        self._record_exchange.merge(record, now, self.members.me)
        self._record_exchange.reconcile(now, record.key)
        return self._packet_sender.take_effects()

    def flush(self, now: float) -> list[Effect]:
        """Begin to broadcast the pending changes."""
        return self._finish_call(now)

    # --- Streams

    def accept_stream(self, source: Address, now: float) -> tuple[int, list[Effect]]:
        """Accept an incoming stream, and return its number (or REFUSED_STREAM) and the effects."""
        number = (
            REFUSED_STREAM
            if self._states.has_lost_identity
            else self._streams.register_incoming(source, now)
        )
        return number, self._finish_call(now)

    def on_stream_opened(self, stream: int, now: float) -> list[Effect]:
        """Handle the successful connection of an outgoing stream."""
        self._streams.on_opened(stream, now)
        return self._finish_call(now)

    def receive_frame(self, stream: int, data: Any, now: float) -> list[Effect]:
        """Process a frame received on a stream."""
        if now > self._suspended_after:
            self._recover_from_suspension(now)
        received = (
            None
            if self._states.has_lost_identity
            else self._streams.receive_frame(stream, data, now)
        )
        if received is None:
            return self._finish_call(now)
        open_stream, turn = received  # `turn` holds the content of the frame.
        if turn.ping_responder and open_stream.member is not None:
            self._detector.handle_tcp_ack(open_stream.seq, turn.ping_responder)
        states = self._states
        is_small_batch = len(turn.announcements) <= MAX_REBROADCAST_MEMBERS
        for announcement in turn.announcements:
            previous_count = len(self.members)
            learned = states.receive_announcement(
                announcement, now, open_stream.peer_label, should_broadcast=is_small_batch
            )
            if learned is not None and len(self.members) > previous_count:
                open_stream.learned_member_ids.add(learned.id)
        states.recovered.clear()
        for claim in turn.claims:
            states.receive_synced_claim(
                claim, now, is_new_member=claim.subject in open_stream.learned_member_ids
            )
        self._record_exchange.receive(turn.records, now, open_stream.member)
        # If the state differs from one peer, it probably differs from others too.
        if turn.announcements or turn.claims:
            if not is_small_batch or now < self._resync_until:
                self._resync_until = now + RESYNC_PERIODS * self._preset.period_s
            self._schedule_sync(now)
        return self._finish_call(now)

    def on_stream_closed(self, stream: int, now: float) -> list[Effect]:
        """Handle a stream that has closed or failed to connect."""
        self._streams.unregister(stream)
        return self._finish_call(now)


def is_from_clone(packet: Packet, current: Announcement) -> bool:
    """Return whether the packet comes from a clone of a known member.

    A clone is a process that uses the member's key but is neither the known process nor its
    successor.
    """
    if packet.generation < current.generation:
        return True
    key_and_generation = (current.public_key, current.generation)
    return any(
        (announcement.public_key, announcement.generation) == key_and_generation
        and announcement.session != current.session
        for announcement in packet.announcements
    )
