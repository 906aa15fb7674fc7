"""Decide how a group's electorate moves to the electors that the fleet declares.

The electorate is the set of hosts that vote on a group's leader. `decide` returns the next thing to
do, from one host's view of the ring. It also explains a difference to the plan, the wait of
`stead apply` and `stead fleet status`.

The hosts do not follow the declared electors in these cases:

- An operator has set the electorate by hand since the file was applied. That holds until the file
  is applied again.
- A declared elector has left the ring or is about to be terminated. The group's leader replaces
  such an elector (cluster/lease/electors.py), and following the file would undo that.
- The electorate to which the file was applied is gone, as after a restore from a snapshot. If the
  electors were chosen among AWS instances, the hosts choose again (see `decide_after_loss`).

A service on two hosts may have a *third voter*, which does not run it. Other electors are
replaced with hosts of the service, so `replace_third_voter` chooses that host's successor.

The first electorate has exactly the declared members. All of them, and a majority of the ring, must
be reachable and have this revision, so that only one side of a partition can create one.
The same goes for one that has lost its majority while the service had no leader.

After that, the electorate changes by one member at a time. Each change requires that a majority has
adopted the previous one, and that the writer reaches a majority. The order is:

1. An unreachable elector that is no longer declared leaves, which makes the majority safer.
2. A declared elector joins, once it is reachable.
3. A reachable elector leaves, once the fleet's change has succeeded, and once it has unloaded the
   service that it loses and no longer leads.
   Only an elector can hand its lease over, so an earlier removal would leave the group without a
   leader until the lease expires.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.limits import LEASE_ELECTORS_MAX
from steadlib.listing import summarize_names
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.declaration import Declaration, DeclaredElectors

APPLY_AGAIN: Final = "apply the fleet file again"
INSTANCE_ELECTORS: Final = 3  # A fixed number does not change when the group scales.


class ElectorateState(Struct, frozen=True, kw_only=True):
    """A group's stored electorate. Hosts are given by their member IDs."""

    members: frozenset[str] = frozenset()  # Empty if the group has no electorate.
    version: int = 0
    manual_version: int = 0  # The last version of the document that an operator has written.
    is_adopted: bool = True  # Whether a majority of the members votes under this version.
    leader: str = ""
    tiebreaker: str = ""  # Of two electors, the one that can lead without the other.
    # The hosts that the leader replaces, because they have left the ring or are at risk.
    departing: frozenset[str] = frozenset()


class RingView(Struct, frozen=True, kw_only=True):
    """What one host knows about the others, by their member IDs."""

    names: Mapping[str, str]  # All members, except those that have left the ring or the file.
    reachable: frozenset[str]
    informed: frozenset[str]  # The reachable hosts that follow no other revision.
    assigned: frozenset[str] = frozenset()  # The reachable hosts that should run the service.
    unloading: frozenset[str] = frozenset()  # They lose the group's service, but still have it.
    writers: tuple[str, ...] = ()  # The hosts that may write the electorate, in order of rank.
    has_pending_change: bool = False  # Whether a change of the fleet has yet to succeed.

    def name(self, members: Collection[str]) -> str:
        return summarize_names(sorted(self.names.get(member, member[:8]) for member in members))


class Write(Struct, frozen=True):
    """The decision to store an electorate with these members."""

    members: frozenset[str]
    reason: str
    is_fresh_start: bool = False  # Whether its members may not know the earlier tokens.
    size: int = 0  # The number of members that it is meant to have, if that is not their number.


class HandOver(Struct, frozen=True):
    """The decision that the leader releases its lease, so that it can leave the electorate."""

    leader: str
    reason: str


class Wait(Struct, frozen=True):
    """The decision to change nothing now. `kind` says how that affects a waiting command."""

    reason: str
    kind: Kind = Kind.PENDING
    next_step: str = ""


Decision = Write | HandOver | Wait


def differs(declared: DeclaredElectors, members: Collection[str]) -> bool:
    """Return whether an electorate has other members than the declared ones."""
    return set(declared.members) != set(members)


def explain_suspension(declared: DeclaredElectors, electorate: ElectorateState) -> str:
    """Return why the hosts do not follow the declared electors, or "" if they do."""
    # `base_version` is the electorate's version when the file was applied, or 0 if there was none.
    if electorate.manual_version > declared.base_version:
        return "they have been set by hand, or by a recovery"
    if not electorate.departing.isdisjoint(declared.members):
        return "a declared elector has left the ring or is about to be terminated"
    if declared.base_version and not electorate.members:
        return "the ring has lost the electorate"
    return ""


def decide(
    declared: DeclaredElectors, electorate: ElectorateState, ring: RingView
) -> Decision | None:
    """Return the next thing to do, or None if the electorate has the declared members."""
    if not differs(declared, electorate.members):
        return None
    if reason := explain_suspension(declared, electorate):
        return Wait(reason, Kind.MANUAL, APPLY_AGAIN)
    if not ring.writers:
        return Wait("no reachable host has a permit for the group", Kind.NOTICE)
    wanted = frozenset(declared.members)
    if not electorate.members:
        return _decide_first(wanted, ring)
    if not _has_deciding_side(wanted, electorate, ring.reachable):
        if declared.is_base_unused and electorate.version == declared.base_version:
            return _decide_fresh_start(wanted, ring)
        advice = "start those hosts; if they are lost, run stead lease recover, and apply again"
        return replace(_wait_for_hosts(electorate.members - ring.reachable, ring), next_step=advice)
    if not electorate.is_adopted:
        return Wait("waiting for a majority to adopt the previous change")
    return _decide_change(wanted, electorate, ring)


def must_choose_again(declared: DeclaredElectors, electorate: ElectorateState) -> bool:
    """Return whether a group of instances has neither an electorate nor its declared electors."""
    is_suspended = bool(explain_suspension(declared, electorate))
    return declared.are_instances and not electorate.members and is_suspended


def count_awaited_instances(declaration: Declaration, declared: DeclaredElectors) -> int:
    """Return how many instances must run before the hosts choose electors among them.

    Any of the data volumes may have the newest data, so all of them are awaited.
    """
    count = len(set(declared.members) - {declared.third_voter})
    sizes = [declaration.count_instances(role) for role in declared.roles]
    if None not in sizes:
        count = min(count, sum(filter(None, sizes)))
    return max(1, count, declaration.count_volumes(declared.roles))


def decide_after_loss(
    instances: frozenset[str], awaited_count: int, ring: RingView, spares: Sequence[str] = ()
) -> Write | Wait:
    """Choose a first electorate among the instances that have proved one of the electors' roles.

    The caller must also make sure that the ring lacks no running instance. `spares` has the hosts
    that may be the third voter, in order of preference.
    """
    present = instances & ring.reachable
    if len(present) < awaited_count:
        return Wait(f"waiting for instances to elect a leader: {len(present)} of {awaited_count}")
    if len(present) == 2 and (voter := _choose_spare(spares, present, ring)):
        return _decide_fresh_start(present | {voter}, ring)
    wanted = choose_reachable_instances(
        frozenset(), present, ring.reachable, preferred=ring.assigned
    )
    return _decide_fresh_start(wanted, ring)


def lacks_third_vote(declared: DeclaredElectors, electorate: ElectorateState) -> bool:
    """Return whether a group with a third voter is left with two electors that stay."""
    if not declared.third_voter or electorate.manual_version > declared.base_version:
        return False
    if electorate.departing.isdisjoint(declared.members):
        return False  # The hosts follow the declared electors.
    staying = electorate.members - electorate.departing
    return len(staying) == 2 and len(electorate.members) <= INSTANCE_ELECTORS


def replace_third_voter(
    electorate: ElectorateState, ring: RingView, spares: Sequence[str]
) -> Write | None:
    """Add a voter to a group that lacks its third vote, if both others run the service.

    The leader then removes the departing elector, like any other that has a successor.
    """
    staying = electorate.members - electorate.departing
    if ring.assigned - electorate.departing != staying or not electorate.is_adopted:
        return None
    if not (voter := _choose_spare(spares, electorate.members | electorate.departing, ring)):
        return None
    reason = f"adding {ring.name([voter])} as the third voter"
    return Write(electorate.members | {voter}, reason, size=INSTANCE_ELECTORS)


def _choose_spare(spares: Sequence[str], taken: frozenset[str], ring: RingView) -> str:
    return next((member for member in spares if member in ring.reachable - taken), "")


def choose_reachable_instances(
    current: AbstractSet[str],
    instances: AbstractSet[str],
    reachable: AbstractSet[str],
    preferred: AbstractSet[str] = frozenset(),
) -> frozenset[str]:
    """Return an odd number of instances. An unreachable elector stays until one can replace it."""

    def rank(member: str) -> tuple[bool, bool, bool, str]:
        return (member not in reachable, member not in current, member not in preferred, member)

    candidates = instances & (reachable | current)
    ranked = sorted(candidates, key=rank)[: max(INSTANCE_ELECTORS, len(current))]
    # A smaller electorate would not grow again when Auto Scaling replaces the missing instance.
    if len(ranked) < min(len(current), INSTANCE_ELECTORS):
        return frozenset(current)
    # An even number tolerates no more failures than the odd number below it.
    return frozenset(ranked if len(ranked) % 2 else ranked[:-1])


def _decide_fresh_start(wanted: frozenset[str], ring: RingView) -> Write | Wait:
    decision = _decide_first(wanted, ring)
    return replace(decision, is_fresh_start=True) if isinstance(decision, Write) else decision


def _decide_first(wanted: frozenset[str], ring: RingView) -> Write | Wait:
    if unreachable := wanted - ring.reachable:
        return _wait_for_hosts(unreachable, ring)
    everyone = frozenset(ring.names)
    if not _is_majority(ring.reachable, everyone):
        return _wait_for_hosts(everyone - ring.reachable, ring)
    # A host counts as reachable for some seconds after a partition has begun.
    if not wanted <= ring.informed or not _is_majority(ring.informed, everyone):
        return Wait("waiting for the hosts to receive the declaration")
    return Write(wanted, f"setting the first electors: {ring.name(wanted)}")


def _decide_change(wanted: frozenset[str], electorate: ElectorateState, ring: RingView) -> Decision:
    current = electorate.members
    missing, surplus = wanted - current, current - wanted
    if lost := surplus - ring.reachable:
        return _remove(min(lost), current, ring)
    if missing:
        joining = missing & ring.reachable
        if not joining:
            return _wait_for_hosts(missing, ring)
        if len(current) < LEASE_ELECTORS_MAX:
            member = min(joining)
            return Write(current | {member}, f"adding elector {ring.name([member])}")
        # The electorate is full, so a member must leave first.
    return _decide_removal(surplus, electorate, ring)


def _decide_removal(
    surplus: frozenset[str], electorate: ElectorateState, ring: RingView
) -> Decision:
    """Choose among the reachable electors that are no longer declared."""
    current = electorate.members
    if ring.has_pending_change:
        return Wait("waiting for the groups to change", Kind.QUEUED)
    # While a departing elector remains, the leader would add a successor for each one that leaves.
    candidates = (surplus & electorate.departing) or surplus
    remaining = current - {min(candidates)}
    if not _is_majority(ring.reachable, remaining):
        return _wait_for_hosts(remaining - ring.reachable, ring)
    if removable := candidates - ring.unloading - {electorate.leader}:
        return _remove(min(removable), current, ring)
    if unloading := candidates & ring.unloading:
        return Wait(f"waiting for {ring.name(unloading)} to unload the service")
    reason = f"waiting for {ring.name(candidates)} to hand over to an elector that can lead"
    return HandOver(electorate.leader, reason)


def _remove(member: str, current: frozenset[str], ring: RingView) -> Write:
    return Write(current - {member}, f"removing elector {ring.name([member])}")


def _wait_for_hosts(members: frozenset[str], ring: RingView) -> Wait:
    next_step = "start those hosts, or set the electors by hand with stead lease electorate"
    return Wait(f"cannot reach {ring.name(members)}", Kind.UNREACHABLE, next_step)


def _is_majority(members: frozenset[str], of: frozenset[str]) -> bool:
    return 2 * len(members & of) > len(of)


def _has_deciding_side(
    wanted: frozenset[str], electorate: ElectorateState, reachable: frozenset[str]
) -> bool:
    """Return whether the reachable electors are the one side of a partition that may write.

    Of two equal halves, that is the one with the tiebreaker, or else with the first elector that
    stays. One of two electors can therefore remove the other, which is lost.
    """
    current = electorate.members
    if 2 * len(current & reachable) == len(current):
        return (electorate.tiebreaker or min((current & wanted) or current)) in reachable
    return _is_majority(reachable, current)


def find_difference(
    group: str, declared: DeclaredElectors, electorate: ElectorateState, ring: RingView
) -> Finding | None:
    """Return how a group's electorate differs from the declaration, or None if it matches."""
    decision = decide(declared, electorate, ring)
    if decision is None:
        return None
    wait = decision if isinstance(decision, Wait) else Wait(decision.reason)
    kind = wait.kind
    if kind is Kind.MANUAL and _differs_only_in_third_voter(declared, electorate):
        return None
    # `are_instances` means that the electors were chosen among AWS instances, and are not listed.
    if declared.are_instances and kind is Kind.MANUAL:
        if electorate.members:
            return None  # The file names no particular instances, so their successors match it too.
        kind = Kind.NOTICE
        wait = Wait("the hosts choose new ones once enough instances have joined the ring")
    text = f"the electors differ from the file: {wait.reason}"
    return Finding(kind, text, group, wait.next_step or f"stead lease status {group}")


def _differs_only_in_third_voter(declared: DeclaredElectors, electorate: ElectorateState) -> bool:
    """Return whether the third voter has a successor. The file names neither of the two."""
    if electorate.manual_version > declared.base_version:
        return False
    others = set(declared.members) - {declared.third_voter}
    return declared.third_voter in electorate.departing and others < electorate.members
