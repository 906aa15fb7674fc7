"""Apply the transitions of members between the alive, suspect, dead and departed states.

A member's generation increases when its supervisor restarts, and its incarnation increases when it
refutes a claim. The rules follow SWIM and Lifeguard:

- Only the member itself can declare that it is alive, in a signed announcement. Any member can
  claim that another member is suspect or dead.
- A claim about an unknown member is ignored. A claim about the local member is refuted with a
  higher incarnation number, which is broadcast with top priority.
- A DEAD claim about a member that is locally considered alive is treated as a suspicion, so that
  the member has a chance to refute it. This always applies to claims from a push/pull sync, and
  applies to gossiped claims if Lifeguard is enabled.
- If another process sends a valid announcement with the local key and the same or a higher
  generation, the state directory has been cloned. A process that has run for INCUMBENT_PERIODS
  periods keeps the identity by moving to a higher generation, which it does only once. Any other
  process loses the identity.
- A new host forgets an absent member when its peers do. If it started the retention time anew, a
  ring in which hosts keep arriving would never forget anyone.
- Every transition is reported with a reason that names its source.

See members.py for the precedence of states, suspicion.py for suspicion timeouts and
failure_detector.py for the choice of probe targets.
"""

from __future__ import annotations

import math
from collections import defaultdict
from typing import Final

from steadlib.limits import RING_GENERATION_MAX
from supervisor.gossip.keys.identity import (
    MemberKey,
    Verify,
    announce,
    member_id,
    verify_announcement,
)
from supervisor.gossip.membership.broadcast_queue import BroadcastQueue, Urgency
from supervisor.gossip.membership.local_health import LocalHealth
from supervisor.gossip.membership.members import Members, MemberStanding, RingMember, supersedes
from supervisor.gossip.membership.packet_sender import PacketSender
from supervisor.gossip.membership.suspicion_timer import Suspicions
from supervisor.gossip.messages import (
    RETENTION_CLAIM,
    Announcement,
    IdentityContested,
    IdentityLost,
    JournalNote,
    MemberChanged,
    MemberClaim,
    MemberExpired,
    MemberHealth,
    MemberId,
)
from supervisor.gossip.presets import Preset
from supervisor.gossip.wire.codec import size_of

# The number of a member's restarts that a peer may have missed by the time it learns of the
# member's permanent removal.
MISSED_RESTARTS_MAX: Final = 16
# Above this table size, dead members are removed early so that they do not prevent new hosts from
# joining.
EVICTION_THRESHOLD: Final = 9000
# The remaining time of a member in `Members.retained`, which peers adopt when they learn of it.
RETAINED_MEMBER_S: Final = 300.0
# The largest incarnation increase that a remote message can cause. This keeps the counter from
# reaching its maximum.
INCARNATION_JUMP_MAX: Final = 1 << 32
# After this many protocol periods, a process counts as the original owner of its identity. A clone
# detects the conflict within its first few periods.
INCUMBENT_PERIODS = 30
# The minimum interval between rebroadcasts of the local announcement in response to outdated ones.
REBROADCAST_INTERVAL_S = 1.0


class MemberStates:
    """The state machine for member states. It appends its effects to the packet sender's list."""

    def __init__(
        self,
        *,
        key: MemberKey,
        ring: bytes,
        verify: Verify,
        preset: Preset,
        members: Members,
        broadcasts: BroadcastQueue,
        packet_sender: PacketSender,
        local_health: LocalHealth,
        counters: defaultdict[str, int],
    ) -> None:
        self._key = key
        self._ring = ring
        self._verify = verify
        self._preset = preset
        self._broadcasts = broadcasts
        self._packet_sender = packet_sender
        self._local_health = local_health
        self._counters = counters
        self._repeat_at = 0.0
        self.members = members
        self.suspicions = Suspicions(preset)
        # True if the current packet contains a claim against the local member, in which case its
        # sender must receive the refutation.
        self.is_accused = False
        self.has_lost_identity = False  # True once this process has lost its identity to a clone.
        # True if an identity conflict has raised the generation or is about to.
        self._has_contested_identity = False
        # Suspects that peers have just reported and that need confirmation.
        self.newly_suspected: list[RingMember] = []
        self.recovered: list[RingMember] = []  # Dead members that an announcement has just revived.

    # --- Incoming messages

    def receive_announcement(
        self,
        announcement: Announcement,
        now: float,
        sender_label: str,
        *,
        should_broadcast: bool = True,
    ) -> RingMember | None:
        """Apply an announcement, which may have been relayed by any peer.

        Return the member if the announcement is new, and None otherwise. Rejected announcements are
        counted.
        """
        members = self.members
        member = members.get_by_public_key(announcement.public_key)
        if member is not None:
            if member is members.me:
                self._detect_clone(announcement, now, sender_label)
                return None
            # The slice is (generation, incarnation, session).
            if announcement[1:4] <= member.announcement[1:4]:
                return None
        subject_id = member_id(announcement.public_key) if member is None else member.id
        departed = (
            member is not None
            and member.health is MemberHealth.DEPARTED
            and announcement.generation <= member.generation
        )
        if departed or announcement.generation <= members.get_barred_generation(subject_id):
            self._counters["refused gone"] += 1
            return None
        if not verify_announcement(announcement, self._ring, self._verify):
            self._counters["refused announcement"] += 1
            return None
        if member is None:
            health = MemberHealth.DEPARTED if announcement.departing else MemberHealth.ALIVE
            member = members.admit(subject_id, announcement, health, now)
            if member is None:
                self._counters["refused full"] += 1
                return None
            urgency = Urgency.END if announcement.departing else Urgency.ARRIVAL
            self._packet_sender.effects.append(
                MemberChanged(subject_id, health, f"announced by {sender_label}")
            )
        else:
            urgency = self._apply_newer_announcement(member, announcement, now, sender_label)
        if should_broadcast:
            self._broadcast(urgency, member)
        else:
            self._broadcasts.drop(member.id)
        return member

    def receive_claim(self, claim: MemberClaim, now: float, sender: RingMember) -> None:
        """Apply a gossiped claim that a member is suspect or dead.

        Claims about an incarnation older than the known one are ignored.
        """
        health, subject, generation, incarnation, accuser = claim
        if subject == self._key.id:
            self._refute(claim, sender.display_name)
            return
        member = self.members.get(subject)
        if (
            member is None
            or generation != member.generation
            or health not in (MemberHealth.SUSPECT, MemberHealth.DEAD)
        ):
            return
        known_incarnation = member.announcement.incarnation
        if not known_incarnation <= incarnation <= known_incarnation + INCARNATION_JUMP_MAX:
            return
        claimed_health = MemberHealth(health)
        if (
            member.suspicion is not None
            and claimed_health is MemberHealth.SUSPECT
            and incarnation <= member.claimed_incarnation
        ):
            if self.members.get(accuser) is not None:
                self._confirm(member, accuser, now)
        elif supersedes(MemberStanding(generation, incarnation, claimed_health), member.standing):
            self._apply_newer_claim(member, claimed_health, accuser, incarnation, now)

    def _apply_newer_claim(
        self,
        member: RingMember,
        claimed_health: MemberHealth,
        accuser: MemberId,
        incarnation: int,
        now: float,
    ) -> None:
        """Apply a gossiped claim that supersedes the member's known state."""
        if claimed_health is MemberHealth.SUSPECT:
            reason = f"{self.describe_member(accuser)} could not reach it"
            self._mark_suspect(member, accuser, incarnation, now, reason)
            self.newly_suspected.append(member)
        elif member.health is MemberHealth.ALIVE and self._preset.lifeguard:
            # Give the member a short time to refute the claim that it is dead.
            reason = f"{self.describe_member(accuser)} reported it dead"
            self._mark_suspect(member, accuser, incarnation, now, reason, use_short_timeout=True)
            self.newly_suspected.append(member)
        else:
            self._mark_dead(
                member, accuser, incarnation, now, f"reported by {self.describe_member(accuser)}"
            )

    def receive_synced_claim(self, claim: MemberClaim, now: float, *, is_new_member: bool) -> None:
        """Apply a claim from a push/pull peer that a member is dead.

        `is_new_member` is True if the member itself was only just learned from the same peer.
        """
        _, subject, generation, incarnation, accuser = claim
        if generation == RETENTION_CLAIM:
            if is_new_member and (absent := self.members.get(subject)) is not None:
                absent.forget_at = now + incarnation
                self._broadcasts.drop(subject)  # Gossip would spread it without the deadline.
            return
        if subject == self._key.id:
            self._refute(claim, self.describe_member(accuser))
            return
        member = self.members.get(subject)
        if (
            member is None
            or generation != member.generation
            or incarnation < member.announcement.incarnation
        ):
            return
        if not supersedes(
            MemberStanding(generation, incarnation, MemberHealth.DEAD), member.standing
        ):
            return
        reason = f"{self.describe_member(accuser)} declared it dead"
        if is_new_member:
            self._mark_dead(
                member,
                accuser,
                member.announcement.incarnation,
                now,
                reason,
                should_broadcast=False,
            )
        elif member.health is MemberHealth.ALIVE:
            self._mark_suspect(
                member,
                accuser,
                member.announcement.incarnation,
                now,
                reason,
                use_short_timeout=True,
                should_broadcast=False,
            )
            self._broadcasts.notify(member)

    def receive_departure(
        self, subject_id: MemberId, generation: int, now: float, reason: str
    ) -> None:
        """Apply a document that permanently removes a member, up to the given generation.

        The member ID is barred from rejoining up to that generation. For a known member, the bar
        reaches at most MISSED_RESTARTS_MAX generations beyond the known one, so that an arbitrarily
        large number cannot ban the member forever.
        """
        member = self.members.get(subject_id)
        barred_generation = generation
        if member is not None:
            barred_generation = min(generation, member.generation + MISSED_RESTARTS_MAX)
        self.members.bar(subject_id, barred_generation)
        if member is not None and member is not self.members.me and member.generation <= generation:
            self.mark_departed(member, now, reason)

    # --- Transitions

    def accuse(self, member: RingMember, now: float, reason: str) -> None:
        """Start or confirm a suspicion after a local probe of the member has failed."""
        self._counters["suspicions"] += 1
        if member.suspicion is not None:
            self._confirm(member, self._key.id, now)
        elif member.health is MemberHealth.ALIVE:
            self._mark_suspect(member, self._key.id, member.announcement.incarnation, now, reason)

    def _apply_newer_announcement(
        self, member: RingMember, announcement: Announcement, now: float, sender_label: str
    ) -> Urgency:
        """Apply a newer announcement from a known member and return its broadcast priority."""
        previous_health = member.health
        restarted = announcement.generation > member.generation
        if announcement.departing:
            health = MemberHealth.DEPARTED
            reason = f"it left the ring, or its supervisor was stopped; reported by {sender_label}"
        elif restarted:
            health = MemberHealth.ALIVE
            reason = f"its supervisor was restarted; reported by {sender_label}"
        elif (
            previous_health in (MemberHealth.SUSPECT, MemberHealth.DEAD)
            and announcement.incarnation <= member.claimed_incarnation
        ):
            health = previous_health
            reason = f"an older announcement, reported by {sender_label}"
        elif previous_health is not MemberHealth.ALIVE:
            health = MemberHealth.ALIVE
            reason = f"it refuted the suspicion; reported by {sender_label}"
        else:
            health = MemberHealth.ALIVE
            reason = f"a new announcement; reported by {sender_label}"
        self.members.replace_announcement(member, announcement, health, now)
        if health is not MemberHealth.SUSPECT:
            member.suspicion = None
        if health is MemberHealth.ALIVE and previous_health is MemberHealth.DEAD:
            self.recovered.append(member)
        self._packet_sender.effects.append(MemberChanged(member.id, health, reason))
        if health is MemberHealth.DEPARTED:
            return Urgency.END
        return Urgency.SUSPICION if previous_health is not health else Urgency.ARRIVAL

    def _mark_suspect(
        self,
        member: RingMember,
        accuser: MemberId,
        incarnation: int,
        now: float,
        reason: str,
        *,
        use_short_timeout: bool = False,
        should_broadcast: bool = True,
    ) -> None:
        self.members.set_health(member, MemberHealth.SUSPECT, incarnation, now)
        self.suspicions.begin(
            member, accuser, self.members.live_count, now, short=use_short_timeout
        )
        if should_broadcast:
            claim = MemberClaim(
                MemberHealth.SUSPECT, member.id, member.generation, incarnation, accuser
            )
            self._broadcasts.enqueue(Urgency.SUSPICION, member.id, claim, size_of(claim))
        self._packet_sender.effects.append(MemberChanged(member.id, MemberHealth.SUSPECT, reason))

    def _confirm(self, member: RingMember, accuser: MemberId, now: float) -> None:
        suspicion = member.suspicion
        assert suspicion is not None
        if not suspicion.confirm(accuser):
            return
        self.suspicions.schedule(member, suspicion)
        claim = MemberClaim(
            MemberHealth.SUSPECT, member.id, member.generation, member.claimed_incarnation, accuser
        )
        self._broadcasts.enqueue(
            Urgency.SUSPICION, member.id, claim, size_of(claim), keep_older=True
        )
        remaining_s = suspicion.expires_at - now
        reason = (
            f"{self.describe_member(accuser)} could not reach it either: "
            f"{suspicion.confirmation_count} confirmed, {remaining_s:.1f} s left to refute the "
            "suspicion"
        )
        self._packet_sender.effects.append(JournalNote(member.id.hex(), reason))

    def _mark_dead(
        self,
        member: RingMember,
        accuser: MemberId,
        incarnation: int,
        now: float,
        reason: str,
        *,
        should_broadcast: bool = True,
    ) -> None:
        member.suspicion = None
        self.members.set_health(member, MemberHealth.DEAD, incarnation, now)
        self._counters["deaths"] += 1
        if should_broadcast:
            claim = MemberClaim(
                MemberHealth.DEAD, member.id, member.generation, incarnation, accuser
            )
            self._broadcasts.enqueue(Urgency.END, member.id, claim, size_of(claim))
        self._packet_sender.effects.append(MemberChanged(member.id, MemberHealth.DEAD, reason))

    def mark_departed(self, member: RingMember, now: float, reason: str) -> None:
        if member.health is MemberHealth.DEPARTED:
            return
        member.suspicion = None
        self._broadcasts.drop(member.id)
        self.members.set_health(member, MemberHealth.DEPARTED, member.claimed_incarnation, now)
        self._packet_sender.effects.append(MemberChanged(member.id, MemberHealth.DEPARTED, reason))

    def expire_suspicions(self, now: float) -> None:
        """Declare members with expired suspicions dead, unless the expiry can be postponed."""
        for member in self.suspicions.pop_expired(now):
            suspicion = member.suspicion
            assert suspicion is not None
            elapsed_s = now - suspicion.started_at
            if self._preset.lifeguard and suspicion.postpone(
                now, self._local_health.score, member.last_packet_at
            ):
                self.suspicions.schedule(member, suspicion)
                if member.last_packet_at > suspicion.started_at:
                    self._broadcasts.notify(member)
                continue
            names = ", ".join(
                sorted(self.describe_member(accuser) for accuser in suspicion.accusers)
            )
            reason = f"no response to {names}, and no packets received for {elapsed_s:.1f} s"
            self._mark_dead(member, self._key.id, member.standing.incarnation, now, reason)

    def get_retention_s(self, now: float, subject_id: MemberId) -> float:
        """Return the time until a member is forgotten, which is infinite unless it is absent."""
        member = self.members.by_id[subject_id]
        retention_s = {
            MemberHealth.DEAD: self._preset.forget_s,
            MemberHealth.DEPARTED: self._preset.forget_departed_s,
        }.get(member.health, math.inf)
        # A peer's deadline does not count for a member from which this host has had a packet.
        forget_at = member.forget_at if member.replay_window is None else math.inf
        remaining_s = min(retention_s - (now - member.health_changed_at), forget_at - now)
        is_retained = subject_id in self.members.retained
        return max(remaining_s, RETAINED_MEMBER_S) if is_retained else remaining_s

    def forget_old(self, now: float) -> list[MemberId]:
        """Remove dead and departed members after their retention time, and return their IDs.

        The caller removes their facts. If the table is crowded, the shorter retention time for
        departed members is applied to as many dead members as necessary, oldest first.
        """
        preset = self._preset
        expired = [
            member
            for member in self.members
            if member.health > MemberHealth.SUSPECT and self.get_retention_s(now, member.id) <= 0
        ]
        if (excess := len(self.members) - len(expired) - EVICTION_THRESHOLD) > 0:
            evictable = (
                candidate
                for candidate in self.members.dead
                if preset.forget_departed_s <= now - candidate.health_changed_at
                and self.get_retention_s(now, candidate.id) > 0
            )
            oldest_first = sorted(
                evictable, key=lambda candidate: (candidate.health_changed_at, candidate.id)
            )
            expired += oldest_first[:excess]
        for member in expired:
            self._broadcasts.drop(member.id)
            self.members.forget(member)
            state = "dead" if member.health is MemberHealth.DEAD else "departed"
            hours = (now - member.health_changed_at) / 3600
            reason = f"{state} for {hours:.0f} h"
            # A health of None means that the member is no longer in the table.
            self._packet_sender.effects += (
                MemberChanged(member.id, None, reason),
                MemberExpired(member.id),
            )
        return [member.id for member in expired]

    # --- The local member

    def announce_self(
        self,
        incarnation: int,
        now: float,
        *,
        generation: int | None = None,
        departing: bool = False,
        host: str | None = None,
    ) -> None:
        """Sign and broadcast a new announcement for the local member."""
        me = self.members.me
        current = me.announcement
        announcement = announce(
            self._key,
            ring=self._ring,
            generation=current.generation if generation is None else generation,
            incarnation=incarnation,
            session=current.session,
            host=current.host if host is None else host,
            port=current.port,
            name=current.name,
            departing=departing,
        )
        self.members.replace_announcement(me, announcement, MemberHealth.ALIVE, now)
        self._broadcast(Urgency.REFUTATION, me)

    def _refute(self, claim: MemberClaim, sender_label: str) -> None:
        """Refute a claim that the local member is suspect or dead."""
        self.is_accused = True
        own_announcement = self.members.me.announcement
        if (
            claim.generation != own_announcement.generation
            or claim.incarnation < own_announcement.incarnation
            or own_announcement.departing
        ):
            return
        if claim.incarnation > min(
            own_announcement.incarnation + INCARNATION_JUMP_MAX, RING_GENERATION_MAX - 1
        ):
            self._counters["refused incarnation"] += 1
            return
        self._counters["refutations"] += 1
        self._local_health.worsen()
        self.announce_self(claim.incarnation + 1, self.members.me.health_changed_at)
        kind = "dead" if claim.health == MemberHealth.DEAD else "suspect"
        reason = (
            f"{self.describe_member(claim.accuser)} declared this host {kind}, reported by "
            f"{sender_label}: refuted with incarnation {claim.incarnation + 1}"
        )
        self._packet_sender.effects.append(MemberChanged(self._key.id, MemberHealth.ALIVE, reason))

    def _detect_clone(self, announcement: Announcement, now: float, sender_label: str) -> None:
        """Handle an announcement that carries the local member's key.

        It may come from this process, from a previous run, from a clone that has lost the identity,
        or from a clone that contests it.
        """
        me = self.members.me
        own_announcement = me.announcement
        if announcement.session == own_announcement.session:
            return
        if announcement.generation < own_announcement.generation or (
            self._has_contested_identity and announcement[1:4] < own_announcement[1:4]
        ):
            self._repeat_announcement(now)
            return
        if not verify_announcement(announcement, self._ring, self._verify):
            self._counters["refused announcement"] += 1
            return
        reason = (
            f"{announcement.name} at {announcement.host} port {announcement.port} uses this host's "
            f"member key: generation {announcement.generation}.{announcement.incarnation}, local "
            f"generation {own_announcement.generation}.{own_announcement.incarnation}; "
            f"reported by {sender_label}"
        )
        is_incumbent = (
            now - me.health_changed_at >= INCUMBENT_PERIODS * self._preset.period_s
            and not self._has_contested_identity
        )
        if is_incumbent and announcement.generation < RING_GENERATION_MAX:
            self._has_contested_identity = True
            self._packet_sender.effects.append(
                IdentityContested(announcement.generation + 1, reason)
            )
        else:
            self.has_lost_identity = True
            self._packet_sender.effects.append(IdentityLost(reason))

    def _repeat_announcement(self, now: float) -> None:
        """Rebroadcast the local announcement for an outdated peer or a clone that has lost."""
        if now >= self._repeat_at:
            self._repeat_at = now + REBROADCAST_INTERVAL_S
            self._broadcast(Urgency.REFUTATION, self.members.me)

    def _broadcast(self, urgency: Urgency, member: RingMember) -> None:
        self._broadcasts.enqueue(
            urgency, member.id, member.announcement, size_of(member.announcement)
        )

    def describe_member(self, subject_id: MemberId) -> str:
        """Return a human-readable name for a member ID."""
        if subject_id == self._key.id:
            return "this member"
        member = self.members.get(subject_id)
        if member is not None:
            return member.display_name
        return subject_id.hex()[:8] or "an unknown member"
