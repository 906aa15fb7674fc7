"""Build the View of a rollout's members from the ring's records and membership.

A View holds what this host knows about each member in the roster, the list of members that the
rollout updates. Only members whose records or membership state have changed are examined again. A
view is never modified after it has been returned.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from supervisor.cluster.rollout.core.alarms import RolloutAlarmReading
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.steps import MemberReport
from supervisor.gossip.change_log import ChangeReader
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.membership.members import Members
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.gossip.record_types import classify_key, departed_key
from supervisor.gossip.records.records import Records
from supervisor.model.groups.at_risk import hosts_at_risk


class RosterObserver:
    """An observer of the current and skipped members of one rollout revision.

    `began_at` is the monotonic time at which this host started observing the ring.
    """

    def __init__(
        self,
        rollout: Rollout,
        me: MemberId,
        began_at: float,
        report_of: Callable[[MemberId], MemberReport | None],
    ) -> None:
        self.rollout = rollout  # The observed revision.
        self._member_id = me
        self._began_at = began_at
        self._report_of = report_of
        self._member_ids = {
            *(entry.id for entry in rollout.roster),
            *(outcome.id for outcome in (*rollout.skipped, *rollout.left_out)),
        }
        self._record_changes = ChangeReader[str]()
        self._member_changes = ChangeReader[MemberId]()
        self._unreachable_since: dict[MemberId, float] = {}
        self._view = View()

    def view(
        self, records: Records, members: Members, alarms: RolloutAlarmReading | None, now: float
    ) -> View:
        changed = self._find_changed_members(records, members)
        updated = self._build_view(changed, records, members) if changed else self._view
        unreachable_s = {member: now - since for member, since in self._unreachable_since.items()}
        new_view = replace(
            updated,
            unreachable_s=unreachable_s,
            alarm_reading=alarms,
        )
        self._view = new_view.with_cache_from(self._view, self.rollout, changed)
        return self._view

    def _find_changed_members(self, records: Records, members: Members) -> set[MemberId]:
        changed_keys = self._record_changes.read_changed_keys(records.changes)
        changed_members = self._member_changes.read_changed_keys(members.changes)
        if (
            changed_keys is None or changed_members is None
        ):  # The changes are unknown, so examine every member.
            return self._member_ids
        return (changed_members & self._member_ids) | {
            location.member
            for location in map(classify_key, changed_keys)
            if location is not None and location.member in self._member_ids
        }

    def _build_view(self, changed: set[MemberId], records: Records, members: Members) -> View:
        """Return a copy of the previous view with the changed members updated."""
        previous = self._view
        reports = dict(previous.reports)
        health = dict(previous.health)
        generation = dict(previous.generation)
        stopped = set(previous.stopped_supervisors - changed)
        for member_id in changed:
            reports.pop(member_id, None)
            if (report := self._report_of(member_id)) is not None:
                reports[member_id] = report
            self._unreachable_since.pop(member_id, None)
            generation.pop(member_id, None)
            member = members.get(member_id)
            if member_id == self._member_id:
                health[member_id] = MemberHealth.ALIVE
            elif member is None:
                # The ring has forgotten the member, or this host has just started.
                health[member_id] = MemberHealth.DEAD
                self._unreachable_since[member_id] = self._began_at
            else:
                generation[member_id] = member.generation
                health[member_id] = member.health
                # A departed member without a departure record has only stopped its supervisor.
                if member.health is MemberHealth.DEPARTED and not has_left(
                    records.get(departed_key(member_id)), member.generation
                ):
                    health[member_id] = MemberHealth.DEAD
                    stopped.add(member_id)
                if member.health > MemberHealth.SUSPECT:
                    self._unreachable_since[member_id] = member.health_changed_at
        at_risk = (previous.at_risk - changed) | hosts_at_risk(records, changed)
        return View(
            reports=reports,
            health=health,
            generation=generation,
            stopped_supervisors=frozenset(stopped),
            at_risk=at_risk,
        )
