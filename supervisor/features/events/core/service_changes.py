"""Derive start, stop and health events by comparing two censuses.

A census is a snapshot of the members of all service groups, with their states. Only stable states
are compared, so a restart produces a single event. The services of a lost host produce no events,
because the event for the host covers them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from supervisor.model.groups.census import Census, GroupMember, MemberKey
from supervisor.model.timeline.core.entry import Entry, EntryCode, EntryKind
from supervisor.model.verdict import ServiceVerdict, judge_member

# A state change counts as recent for this long. A member's `state_changed_at` has only whole
# seconds and would lose the order of recent events, so they are dated with the current time.
RECENT_S: Final = 10


class ServiceChanges:
    """A tracker that turns census changes into events. The first census produces none."""

    def __init__(self, census: Census) -> None:
        self._census = census
        # The last stable state of each member that is currently in transition.
        self._last_stable: dict[MemberKey, GroupMember | None] = {}

    def iter_events(
        self, census: Census, now: float, is_job: Callable[[GroupMember], bool]
    ) -> Iterator[Entry]:
        """Yield a history entry for each event since the previous census, except those of jobs."""
        before, self._census = self._census, census
        for key, old, new in iter_changed_members(before, census):
            was_removed = new is None and old is not None and old.is_reachable
            stable_old = old if old is not None and get_stable_state(old) else None
            previous = self._last_stable.pop(key, stable_old)
            if new is not None and not get_stable_state(new):
                self._last_stable[key] = previous  # Compare once the transition has finished.
                continue
            # `member` is None for a service that disappeared together with its host.
            member = previous if was_removed else new
            event = classify_change(previous, new)
            if member is None or event is None or is_job(member):
                continue
            at = (
                float(new.state_changed_at)
                if new is not None and 0 < new.state_changed_at < now - RECENT_S
                else now
            )
            kind, code, text = event
            group, _member_id = key
            yield Entry(
                at=at,
                kind=str(kind),
                code=code,
                text=text,
                group=group,
                host=member.sys.hostname,
                rollout=new.rollout_id if new is not None else "",
                is_new_instance=is_new_instance(previous, new),
            )


def iter_changed_members(
    before: Census, after: Census
) -> Iterator[tuple[MemberKey, GroupMember | None, GroupMember | None]]:
    """Yield the key and the old and new entry of each member that differs between two censuses.

    A new census reuses unchanged objects, so they are compared by identity.
    """
    if before.groups is after.groups:
        return
    for name in sorted(before.groups.keys() | after.groups.keys()):
        if before.members(name) is after.members(name):
            continue
        old = {member.sys.member_id: member for member in before.members(name)}
        new = {member.sys.member_id: member for member in after.members(name)}
        for member_id in old | new:
            if old.get(member_id) is not new.get(member_id):
                yield (name, member_id), old.get(member_id), new.get(member_id)


def get_stable_state(member: GroupMember) -> str:
    """Return a member's stable state, or "" if it is in transition or unknown."""
    verdict = judge_member(member)
    if member.serving and verdict not in (ServiceVerdict.UNREACHABLE, ServiceVerdict.CRASH_LOOPING):
        return "serves"
    return (
        str(verdict) if verdict in (ServiceVerdict.CRASH_LOOPING, ServiceVerdict.UNHEALTHY) else ""
    )


def is_new_instance(old: GroupMember | None, new: GroupMember | None) -> bool:
    """Return whether the host reports a different process than before."""
    if old is None or new is None or not old.instance_id or not new.instance_id:
        return False
    return old.instance_id != new.instance_id


def classify_change(
    old: GroupMember | None, new: GroupMember | None
) -> tuple[EntryKind, EntryCode, str] | None:
    """Return the kind, code and text of the event between two stable states, if there is one."""
    if new is None:
        return EntryKind.STOP, EntryCode.INFO, "stopped"
    old_state = get_stable_state(old) if old is not None else ""
    new_state = get_stable_state(new)
    release = f"{new.pkg.version}/{new.pkg.release}"
    if new_state != "serves":
        if new_state == old_state:
            return None
        if new_state == ServiceVerdict.UNHEALTHY:
            kind, description = EntryKind.HEALTH, "is unhealthy"
        else:
            kind, description = EntryKind.CRASH, "keeps crashing"
        if new.failure is not None:
            description = f"{description}: {new.failure.reason}"
        return kind, EntryCode.PROBLEM, description
    if old is None:
        return EntryKind.START, EntryCode.INFO, f"started with {release}"
    if old.pkg != new.pkg:
        return (
            EntryKind.START,
            EntryCode.INFO,
            f"now serving {release} (was {old.pkg.version}/{old.pkg.release})",
        )
    if old_state != new_state:
        return EntryKind.HEALTH, EntryCode.INFO, "serves again"
    if old.instance_id and new.instance_id:
        has_restarted = is_new_instance(old, new)
    else:
        # Only a ready process has an ID, so a restart is inferred from the timestamp.
        has_restarted = old.state_changed_at != new.state_changed_at and old.health == new.health
    return (EntryKind.START, EntryCode.RESTART, "restarted") if has_restarted else None
