"""Decide whether a service may start with the data that its host has, and else how it gets data.

A service that had data never starts empty, or with outdated data, unless an operator accepts that.
A new instance gets the data from a live member if there is one, and otherwise from a backup.

- A *generation* is one line of the data. Each restore or move begins a later one. So does the sole
  survivor of a group after a confirmed loss, because a lost host may have begun one unnoticed.
- A *holder* is another host that has the latest generation.
- Data is *staged* next to the data directory, and then *switched* in. Replaced data is kept.
- A group's data is *replicated* if its members copy it from their leader by themselves. The
  *founder* is a leader all of whose fellow members are empty.
- It is *separate* if each instance has its own, so that no instance's data outdates another's.
- It is *shared* if all members mount one directory. shared_data_rules.py provides that *storage*.
- A directory that is behind its own backups has been *reverted*, as by a disk's snapshot.
- A member that is absent now may have continued alone while the others were off. Their leader
  therefore *compares* its data with the backup location before its first start.
- For a later major version of PostgreSQL, all holders stop, and the last primary *converts* its
  data into the next generation. That is the member with the highest *timeline*.

`known` is the latest generation in the ring, and `held` the one in this host's directory. For
example, `db` has moved away and now returns to this host, so `held < known`. The verdict is FETCH
if the other host is reachable, HELD_ELSEWHERE while it may return, and otherwise RESTORE or LOST.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from msgspec import Struct

from hart.runtime.local_files import SQL_SERVERS
from supervisor.fleet.core.data_reports import Generation

DATA_SERVERS: Final = (*sorted(SQL_SERVERS), "redis")
# The data of these packages names its host, so it is never moved or restored unasked.
HOST_BOUND_PACKAGES: Final = ("etcd", "rabbitmq")


class Holder(Struct, frozen=True, kw_only=True):
    member_id: str
    name: str
    is_reachable: bool = True
    is_assigned: bool = True  # Whether it is meant to run the service.
    is_listed: bool = True  # Whether the file lists it. It is then expected to return.
    timeline: int | None = None  # None unless it has stopped for a conversion.
    is_switching: bool = False  # Whether it has yet to switch shared data.


class Leader(Enum):
    FOUNDER = auto()  # This host leads, and no other member has data.
    THIS_HOST = auto()
    HOLDER = auto()
    OTHER = auto()  # There is no leader, or it has not reported the latest generation.


class Situation(Struct, frozen=True, kw_only=True):
    # The service:
    kind: str = ""  # The kind of database server, or "" for plain files.
    is_replicated: bool = False
    has_several_hosts: bool = False  # Whether the file allows more than one instance.
    declares_separate_data: bool = False
    is_shared: bool = False
    has_backups: bool = False  # Whether the file has a backup location for it.
    has_host_backups: bool = False  # Whether this host has backups of it on its own disk.
    restores_itself: bool = False  # Whether its configuration names a backup for its own hooks.
    is_host_bound: bool = False
    # The ring:
    known: Generation | None = None  # None if the service has never had data.
    holders: tuple[Holder, ...] = ()
    leader: Leader = Leader.OTHER
    has_serving_peer: bool = False
    has_started_peer: bool = False  # Whether another member has started with the shared data.
    has_peer_had_files: bool = False
    is_first_member: bool = True  # Whether no other member is to start with it before this one.
    has_absent_member: bool = False
    is_loss_confirmed: bool = False  # Whether the group is to do without its unreachable hosts.
    # This host:
    is_assigned: bool = True
    is_running: bool = False
    has_storage: bool = True
    is_listed: bool = True  # A host that only claims its role gets no other host's data.
    is_empty: bool = True
    held: Generation | None = None
    is_retired: bool = False  # Whether the service has continued elsewhere since it ran here.
    is_unmarked: bool = False  # Whether the directory could name its generation, but does not.
    has_same_directory: bool = False  # Whether the service has last run in this very directory.
    has_had_files: bool = False  # Whether this host has seen files in that directory.
    is_behind_backups: bool = False
    is_uncompared: bool = False  # Whether the location may have backups that this host forgot.
    staged: str = ""
    has_begun_move: bool = False
    has_found_no_backup: bool = False
    has_recovery_choice: bool = False  # Whether an operator has chosen a backup for its next start.
    is_accepted: bool = False  # Whether an operator has allowed an empty start.
    timeline: int | None = None  # None unless its release needs a conversion. A standby has 0.

    @property
    def is_separate(self) -> bool:
        return self.has_several_hosts and not (self.is_replicated or self.is_shared)

    @property
    def can_be_reverted(self) -> bool:
        """Whether the directory is the only copy. A replica catches up with its group instead."""
        return not (self.is_shared or (self.is_replicated and self.has_several_hosts))

    @property
    def is_leading(self) -> bool:
        return self.leader in (Leader.THIS_HOST, Leader.FOUNDER)

    @property
    def reachable_holders(self) -> list[Holder]:
        return [holder for holder in self.holders if holder.is_reachable]

    @property
    def has_staying_holder(self) -> bool:
        return any(holder.is_assigned for holder in self.reachable_holders)

    @property
    def source(self) -> Holder | None:
        """The holder that is giving the service up, and from which the data can therefore move."""
        if self.is_host_bound or not self.is_listed:
            return None
        return next((item for item in self.reachable_holders if not item.is_assigned), None)


class Verdict(Enum):
    START = auto()
    SWITCH = auto()  # The staged copy is the latest generation.
    SET_ASIDE = auto()  # Empty the directory, so that the member copies its leader's data.
    AWAIT_LEADER = auto()
    AWAIT_SHARE = auto()  # The share is unusable, or another member is filling it.
    FETCH = auto()  # Move the data from `source`.
    RESTORE = auto()  # Restore the newest backup, if there is one.
    HELD_ELSEWHERE = auto()  # A holder keeps the data, or may return with it.
    CONVERT = auto()
    AWAIT_CONVERSION = auto()
    NO_PRIMARY = auto()  # No single member has stopped as the last primary, so none converts.
    LOST = auto()
    UNKNOWN_DATA = auto()  # The directory has data that may be outdated, or the best there is.
    EMPTIED = auto()  # Either the service or an accident has deleted all of its files.
    COMPARE = auto()  # Find out whether the location has newer backups of this data.
    REVERTED = auto()
    SUPERSEDED = auto()  # The data has moved on, and this host is losing the service.


def decide(seen: Situation) -> Verdict:
    if not seen.has_storage:
        return Verdict.AWAIT_SHARE
    verdict = _decide_by_generation(seen)
    if verdict is not Verdict.START or seen.is_running:
        return verdict
    if seen.can_be_reverted and seen.is_behind_backups:
        return Verdict.REVERTED
    may_be_superseded = seen.is_leading and seen.has_absent_member
    must_compare = seen.has_backups and (seen.can_be_reverted or may_be_superseded)
    return Verdict.COMPARE if must_compare and seen.is_uncompared else Verdict.START


def _decide_by_generation(seen: Situation) -> Verdict:
    known = seen.known
    if known is not None and seen.staged and seen.staged == known.token and seen.held != known:
        return Verdict.SWITCH
    if seen.is_accepted and seen.held == known:
        return Verdict.START
    if seen.is_shared:
        return _decide_for_shared(seen)
    if seen.timeline is not None and not is_outdated(seen):
        return _decide_for_conversion(seen, seen.timeline)
    if seen.is_replicated:
        return _decide_for_replica(seen)
    if _must_replace_leftovers(seen):
        return Verdict.RESTORE
    if not is_outdated(seen) and not _lacks_data(seen):
        # A restore could bring back files that the service has deleted, such as finished jobs.
        return Verdict.EMPTIED if is_emptied(seen) and not seen.is_running else Verdict.START
    if not seen.is_assigned:
        return Verdict.SUPERSEDED
    if known is None:
        return _decide_for_first_start(seen)
    # An additional instance with separate data begins empty, unless it has lost its own files.
    if seen.is_separate and seen.has_staying_holder and _may_begin_empty(seen):
        has_lost_files = seen.is_empty and seen.has_had_files and not seen.is_retired
        return Verdict.EMPTIED if has_lost_files else Verdict.START
    return Verdict.FETCH if seen.source is not None else _decide_without_source(seen)


def is_outdated(seen: Situation) -> bool:
    """Return whether the directory has data that a later generation has replaced."""
    if seen.is_empty or seen.known is None:
        return False
    # Separate data stays valid whatever other hosts do, unless it has moved away from this host.
    if seen.is_separate and seen.is_assigned and (seen.held is None or not seen.is_retired):
        return False
    if seen.held is not None:
        # The members of a group that continues know what to do with a former member's data.
        may_rejoin = seen.has_several_hosts and seen.has_staying_holder
        # Another ring has left a later generation here, but the service still runs with its own.
        is_foreign = seen.held > seen.known and seen.source is not None and not seen.is_running
        return seen.held < seen.known or is_foreign or (seen.is_retired and not may_rejoin)
    # Data without a record predates the records, or has been put there by an operator.
    if seen.known.number and seen.reachable_holders:
        return True
    if seen.is_running or seen.is_replicated:
        return False
    return seen.is_unmarked or seen.source is not None


def is_sole_survivor(seen: Situation) -> bool:
    """Return whether this host leads a replicated group, and is its only reachable holder."""
    is_only_holder = not is_outdated(seen) and not seen.reachable_holders
    return seen.is_replicated and seen.is_running and seen.is_leading and is_only_holder


def is_emptied(seen: Situation) -> bool:
    """Return whether all files are gone from the directory in which the service has had data."""
    has_had_data = seen.has_had_files and seen.has_same_directory
    return has_had_data and seen.is_empty and not (seen.is_replicated or seen.is_accepted)


def _must_replace_leftovers(seen: Situation) -> bool:
    """Return whether an operator's recovery meets data that another ring has left on this host."""
    is_awaited = seen.has_recovery_choice and seen.has_backups and not seen.has_found_no_backup
    is_foreign = seen.known is None or (seen.held is not None and seen.held > seen.known)
    has_leftovers = is_foreign and not (seen.is_empty or seen.is_running)
    return is_awaited and has_leftovers and not seen.reachable_holders


def _lacks_data(seen: Situation) -> bool:
    """Return whether an empty directory needs data before the service may start."""
    if not seen.is_empty or seen.is_running:
        return False
    # An application may delete all of its files, and Redis has none before it first saves.
    always_has_files = seen.kind in SQL_SERVERS or (bool(seen.kind) and seen.has_backups)
    is_current = seen.held is not None and seen.known in (None, seen.held)
    may_be_empty = not always_has_files or seen.known is None
    return not (is_current and seen.has_same_directory and may_be_empty)


def _may_begin_empty(seen: Situation) -> bool:
    """Return whether a further instance is harmless. Clients would take an empty SQL server."""
    return seen.kind not in SQL_SERVERS or seen.declares_separate_data


def _decide_for_shared(seen: Situation) -> Verdict:
    switching = [holder for holder in seen.holders if holder.is_switching]
    if any(holder.is_reachable for holder in switching):
        return Verdict.AWAIT_SHARE
    if any(holder.is_listed for holder in switching):
        return Verdict.HELD_ELSEWHERE  # It may have exchanged half of the files.
    is_current = seen.held is not None and seen.known in (None, seen.held)
    if seen.is_running:
        return Verdict.START if is_current or seen.held is None else Verdict.AWAIT_SHARE
    return (
        Verdict.START
        if seen.has_serving_peer
        else _decide_for_idle_share(seen, is_current=is_current)
    )


def _decide_for_idle_share(seen: Situation, *, is_current: bool) -> Verdict:
    if seen.is_empty and (seen.has_had_files or seen.has_peer_had_files):
        return Verdict.EMPTIED
    if is_current or (seen.has_started_peer and (seen.known is None or seen.holders)):
        return Verdict.START
    # One member goes ahead, so that only one restores a backup or copies the initial files.
    if not seen.is_first_member:
        return Verdict.AWAIT_SHARE
    if seen.is_empty and not seen.holders:
        return _decide_for_first_start(seen) if seen.known is None else _decide_without_source(seen)
    # A new ring continues with the files of a lost one, whose generation its backups know.
    is_inherited = seen.known is None and seen.has_backups
    return Verdict.COMPARE if is_inherited and seen.is_uncompared else Verdict.START


def _decide_for_replica(seen: Situation) -> Verdict:
    if is_outdated(seen):
        return _decide_for_outdated_replica(seen)
    if seen.is_running:
        return Verdict.START
    if seen.is_empty and seen.leader is Leader.FOUNDER:
        return _decide_for_first_start(seen) if seen.known is None else _decide_without_source(seen)
    # A follower would replace its data with that of a leader that has yet to learn of a restore.
    has_been_replaced = seen.known is not None and seen.known.number > 0
    if has_been_replaced and seen.leader is Leader.OTHER:
        return Verdict.AWAIT_LEADER
    return Verdict.START


def _decide_for_outdated_replica(seen: Situation) -> Verdict:
    if seen.reachable_holders:
        # A holder that has just failed still counts as reachable, so it must lead first.
        # An outdated leader gives way to it by becoming empty.
        return Verdict.AWAIT_LEADER if seen.leader is Leader.OTHER else Verdict.SET_ASIDE
    can_restore = seen.has_backups and not seen.has_found_no_backup
    if seen.is_loss_confirmed and seen.is_leading and can_restore:
        return Verdict.RESTORE
    return Verdict.UNKNOWN_DATA  # Only an operator discards what may be the last copy.


def _decide_for_conversion(seen: Situation, own_timeline: int) -> Verdict:
    peers = [holder for holder in seen.holders if holder.is_assigned and not seen.is_separate]
    timelines = [holder.timeline for holder in peers if holder.timeline is not None]
    if len(timelines) < len(peers):
        return Verdict.AWAIT_CONVERSION
    highest = max([own_timeline, *timelines])
    if highest == 0 or [own_timeline, *timelines].count(highest) > 1:
        return Verdict.NO_PRIMARY
    return Verdict.CONVERT if own_timeline == highest else Verdict.AWAIT_CONVERSION


def _decide_for_first_start(seen: Situation) -> Verdict:
    """Look for a backup, because the ring may be new after the loss of all hosts."""
    is_new = not seen.has_backups or seen.has_found_no_backup or seen.has_serving_peer
    return (
        Verdict.START if is_new or seen.restores_itself or seen.is_host_bound else Verdict.RESTORE
    )


def _decide_without_source(seen: Situation) -> Verdict:
    awaited = [holder for holder in seen.holders if holder.is_reachable or holder.is_listed]
    if seen.is_loss_confirmed and seen.leader is Leader.FOUNDER:
        # A member counts as a holder from the start of its copy, but a founder's are all empty.
        awaited = [holder for holder in seen.reachable_holders if not holder.is_assigned]
    if awaited:
        return Verdict.HELD_ELSEWHERE
    if seen.restores_itself and seen.is_empty:
        return Verdict.START
    if not seen.is_empty and seen.held is None:
        return Verdict.UNKNOWN_DATA
    if seen.is_host_bound:
        return Verdict.LOST
    # The source of an interrupted move may only be rebooting.
    if seen.has_begun_move or not seen.has_backups or seen.has_found_no_backup:
        return Verdict.LOST
    return Verdict.RESTORE
