"""SWIM's failure detector with the Lifeguard extensions (arXiv 1707.00788).

In each protocol period, the detector sends a PING to one member. If no ACK arrives within the ACK
timeout, it asks other members to ping the target (PING_REQ) and also tries TCP. If there is still
no ACK at the end of the period, it accuses the target, which makes the target a suspect.

- All members share one probe order. The epoch is the number of the current protocol period. In
  each epoch, every member probes the member that is `probe_stride()` positions after itself. Every
  member is therefore probed once per period while the member tables agree, and at random otherwise.
  A member adopts the highest epoch that it receives and increments the epoch every period.
- The preset's period and timeouts are multiplied by the local health score plus one (see
  local_health.py).
- If no packet at all arrives during a probe, the local member is probably isolated. It makes no
  accusations until the silence has lasted as long as the maximum suspicion timeout.
- A member that has the worst health score but still receives packets makes no accusations. The ACKs
  may be waiting unread, and healthy members will detect a real failure.
- A member that has announced a pause is not accused (see planned_pause.py).
- Time during which the process was suspended does not count toward timeouts.
- The few members that follow a new suspect in the probe order probe it immediately, so that the
  suspicion is confirmed or refuted within one period.

See member_state.py and suspicion.py for the consequences of an accusation, indirect_ping.py for
relayed pings and engine/core/node.py for deadlines.
"""

from __future__ import annotations

from collections import defaultdict
from random import Random
from typing import Final

from steadlib.limits import RING_GENERATION_MAX
from supervisor.gossip.formulas import probe_stride, suspicion_s_max
from supervisor.gossip.membership.local_health import LocalHealth
from supervisor.gossip.membership.member_state import MemberStates
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.membership.packet_sender import PacketSender
from supervisor.gossip.membership.suspicion_timer import NEVER
from supervisor.gossip.messages import MemberHealth, MemberId, MessageKind
from supervisor.gossip.presets import Preset

# The maximum number of concurrent probes, counting both regular probes and probes of suspects
# reported by other members.
RING_PROBES_MAX: Final = 8


class PingProbe:
    """The state of a probe in progress."""

    __slots__ = ("fails_at", "member", "nacks", "next_step_at", "relays", "sent_at", "seq")

    def __init__(
        self, member: RingMember, seq: int, sent_at: float, next_step_at: float, fails_at: float
    ) -> None:
        self.member = member
        self.seq = seq
        self.sent_at = sent_at
        self.next_step_at = next_step_at  # The deadline for the next step.
        self.fails_at = fails_at  # The time at which the probe fails if it is not acknowledged.
        # The members that were asked to ping the target, or None before the indirect phase.
        self.relays: list[RingMember] | None = None
        self.nacks = 0


class FailureDetector:
    """The local member's failure detector. `next_deadline` is the earliest probe deadline."""

    def __init__(
        self,
        *,
        preset: Preset,
        members: Members,
        states: MemberStates,
        packet_sender: PacketSender,
        local_health: LocalHealth,
        rng: Random,
        counters: defaultdict[str, int],
    ) -> None:
        self._preset = preset
        self._members = members
        self._states = states
        self._packet_sender = packet_sender
        self._local_health = local_health
        self._rng = rng
        self._counters = counters
        self._pending_probes: dict[int, PingProbe] = {}
        # The sequence number is unpredictable, so that only a recipient of the ping can acknowledge
        # it.
        self.seq = rng.getrandbits(32)
        self.highest_epoch = 0
        self.probe_count = 0  # The number of probes started.
        self.ack_count = 0
        self.last_packet_at = -1.0  # The arrival time of the last packet from any member.
        self.next_period_at = NEVER
        self.next_deadline = NEVER  # The earliest deadline of any probe.
        self.needs_tcp_ping: list[PingProbe] = []  # Probes whose target should be tried over TCP.

    # --- Timers

    def begin_period(self, now: float) -> None:
        """Start a new protocol period and probe the next member."""
        packet_sender, members = self._packet_sender, self._members
        epoch = max(self.highest_epoch, packet_sender.epoch + 1)
        packet_sender.epoch = epoch
        period = self._preset.period_s * (self._local_health.score + 1)
        self.next_period_at += period
        if self.next_period_at <= now:
            self.next_period_at = now + period
        probe_order = members.probe_order
        member_count = len(probe_order)
        if member_count > 1:
            self._probe(
                probe_order[(members.own_index + probe_stride(epoch, member_count)) % member_count],
                now,
            )

    def handle_timeouts(self, now: float) -> None:
        """Advance each timed-out probe to the indirect phase, or fail it."""
        for probe in [
            pending for pending in self._pending_probes.values() if pending.next_step_at <= now
        ]:
            if probe.relays is None and probe.fails_at > now:
                self._start_indirect_probe(probe)
            else:
                del self._pending_probes[probe.seq]
                self._fail(probe, now)
        self._update_next_deadline()

    def extend_deadlines(self, delay_s: float) -> None:
        """Extend all probe deadlines after this process was suspended."""
        for probe in self._pending_probes.values():
            probe.sent_at += delay_s
            probe.next_step_at += delay_s
            probe.fails_at += delay_s
        self._update_next_deadline()

    # --- Probing

    def next_seq(self) -> int:
        """Allocate and return the next ping sequence number."""
        self.seq = seq = (self.seq + 1) & 0xFFFFFFFF
        return seq

    def probe_suspect(self, member: RingMember, now: float) -> None:
        """Probe a reported suspect if the local member closely follows it in the probe order."""
        members = self._members
        distance = (members.own_index - members.rank(member.id)) % len(members.live_ids)
        # An unhealthy member's probes prove little. Of the healthy ones, only as many probe as the
        # suspicion needs confirmations, plus one.
        if (
            not self._preset.lifeguard
            or self._local_health.score >= self._local_health.limit // 2
            or distance > self._preset.confirmations + 1
        ):
            return
        if (
            member.health is not MemberHealth.SUSPECT
            or len(self._pending_probes) >= RING_PROBES_MAX
        ):
            return
        if all(probe.member is not member for probe in self._pending_probes.values()):
            self._probe(member, now)

    def _probe(self, member: RingMember, now: float) -> None:
        preset = self._preset
        multiplier = self._local_health.score + 1
        self.seq = seq = (self.seq + 1) & 0xFFFFFFFF  # `next_seq()`, inlined for the hot path.
        due = now + preset.ack_timeout_s * multiplier
        self._pending_probes[seq] = PingProbe(
            member, seq, now, due, now + preset.period_s * multiplier
        )
        if due < self.next_deadline:
            self.next_deadline = due
        self.probe_count += 1
        if member.health is MemberHealth.ALIVE:
            self._packet_sender.send_plain(MessageKind.PING, member.id, member.address, seq)
        else:
            self._packet_sender.send_to(MessageKind.PING, member, seq)

    def _start_indirect_probe(self, probe: PingProbe) -> None:
        probe.next_step_at = probe.fails_at
        probe.relays = []
        member = probe.member
        if member.health is MemberHealth.DEAD or member.health is MemberHealth.DEPARTED:
            return
        self._counters["indirect probes"] += 1
        for other in self.sample_members(self._preset.indirect_ping_count, member):
            probe.relays.append(other)
            self._packet_sender.send(
                MessageKind.PING_REQ,
                other.id,
                other.address,
                probe.seq,
                target=member.id,
                address=member.address,
            )
        self.needs_tcp_ping.append(probe)

    def handle_ack(self, seq: int, sender: MemberId) -> bool:
        """Handle an ACK and return whether it completed a pending probe."""
        probe = self._pending_probes.get(seq)
        if probe is None:
            return False
        relays = probe.relays
        if sender != probe.member.id and not (
            relays and any(relay.id == sender for relay in relays)
        ):
            return False
        del self._pending_probes[seq]
        if relays is None:
            self._local_health.improve()
        if self._pending_probes:
            self._update_next_deadline()
        else:
            self.next_deadline = NEVER
        self.ack_count += 1
        return True

    def handle_nack(self, seq: int, sender: MemberId) -> None:
        probe = self._pending_probes.get(seq)
        if probe is not None and probe.relays and any(other.id == sender for other in probe.relays):
            probe.nacks += 1

    def handle_tcp_ack(self, seq: int, member_id: MemberId) -> None:
        """Complete a probe whose target is alive but responded only over TCP, not UDP."""
        if self.handle_ack(seq, member_id):
            self._counters["reached by tcp only"] += 1

    def _fail(self, probe: PingProbe, now: float) -> None:
        """Handle a probe that got no ACK by adjusting the local health and accusing the target.

        A live relay sends a NACK if the target does not respond to it either. A missing NACK
        therefore points to a problem with the local member.
        """
        if probe.sent_at < probe.member.paused_until:
            return
        relays = probe.relays or []
        expected_nacks = sum(other.health is MemberHealth.ALIVE for other in relays)
        missing_nacks = max(0, expected_nacks - probe.nacks)
        skip_accusation = (
            bool(relays)
            and self._preset.lifeguard
            and (self._is_cut_off(probe, now) or self._is_unhealthy(probe))
        )
        if not probe.nacks:
            # No other member has confirmed that the target is unreachable.
            self._local_health.worsen(1 + missing_nacks)
        elif missing_nacks > probe.nacks:
            self._local_health.worsen()
        if skip_accusation:
            self._counters["probes that accuse nobody"] += 1
            return
        reason = f"no response to this host for {now - probe.sent_at:.1f} s"
        if relays:
            reason += (
                f", including over TCP and through {len(relays)} other members ({probe.nacks} "
                "confirmed)"
            )
        self._states.accuse(probe.member, now, reason)

    def _is_cut_off(self, probe: PingProbe, now: float) -> bool:
        """Return whether this member may be isolated because no packet arrived during the probe."""
        if self.last_packet_at > probe.sent_at:
            return False
        silent_s = now - self.last_packet_at
        return silent_s < suspicion_s_max(len(self._members.live_ids), self._preset)

    def _is_unhealthy(self, probe: PingProbe) -> bool:
        """Return whether this member has the worst health score but still receives packets.

        In that state it relies on other members to detect real failures.
        """
        return self._local_health.is_worst and self.last_packet_at > probe.sent_at

    def _update_next_deadline(self) -> None:
        self.next_deadline = min(
            (probe.next_step_at for probe in self._pending_probes.values()), default=NEVER
        )

    # --- Random selection

    def sample_members(self, count: int, exclude: RingMember | None = None) -> list[RingMember]:
        """Return up to `count` distinct random alive or suspect members other than `exclude`."""
        living = self._members.live_peers
        member_count = len(living)
        if member_count <= count + 1:
            others = [member for member in living if member is not exclude]
            return others if len(others) <= count else self._rng.sample(others, count)
        random = self._rng.random
        picked: list[RingMember] = []
        while len(picked) < count:
            member = living[int(random() * member_count)]
            if member is not exclude and member not in picked:
                picked.append(member)
        return picked

    def observe_epoch(self, epoch: int) -> None:
        """Adopt another member's epoch if it is the highest seen so far."""
        if self.highest_epoch < epoch < RING_GENERATION_MAX:
            self.highest_epoch = epoch
