"""Read rollout documents, member reports and member reachability from the ring.

A rollout document describes a group's current rollout, and each member publishes a report on its
own progress. Record keys and journal entries keep the older word "change" for a rollout. A fact is
a record that only the member it describes can write. This module makes no decisions.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

from steadlib.errors import InputError
from steadlib.limits import ROLLOUT_OBSERVER_POLL_S
from supervisor.base import clock
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.alarms import FACT as ALARMS
from supervisor.cluster.rollout.core.alarms import RolloutAlarmReading
from supervisor.cluster.rollout.core.channel import choose_polling_member
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.fleet_mark import FleetMark
from supervisor.cluster.rollout.core.outdated import StoredState, is_outdated
from supervisor.cluster.rollout.core.progress import NO_MEMBER, RolloutProgress, View
from supervisor.cluster.rollout.core.proposal import RolloutCandidate, explain_opt_out
from supervisor.cluster.rollout.core.roster_observer import RosterObserver
from supervisor.cluster.rollout.core.steps import LocalState, MemberReport
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.cluster.rollout.declared import DeclaredSpecs
from supervisor.gossip.messages import MemberHealth, MemberId, Record
from supervisor.gossip.records.fact_authors import FactAuthors
from supervisor.model.groups import at_risk
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.config import ConfigId
from supervisor.model.groups.fact_view import read_group_fact
from supervisor.model.lock.scopes import FLEET_KEY, PROJECT_PREFIX
from supervisor.model.spec.spec import ServiceGroup

if TYPE_CHECKING:
    from supervisor.service.host import HostResources
    from supervisor.service.host_interfaces import LeasesPort

REPORT_FACT_PREFIX = "change/"
EMPTY_VIEW = View()


class RevisionSummary(NamedTuple):
    """The parts of a stored revision that are needed after a newer one has replaced it."""

    rollout_id: str
    desired: RolloutTarget
    target: RolloutTarget
    mark: FleetMark | None


class ObservedRollouts:
    """All rollouts in this host's copy of the ring, even of groups it does not run."""

    def __init__(self, host: HostResources, leases: LeasesPort) -> None:
        self.leases = leases
        self.host = host
        self.own_member_id = bytes.fromhex(host.sys.member_id)
        # Each rollout's last observed progress and when it arrived.
        self._last_progress: dict[ServiceGroup, tuple[Any, float]] = {}
        self._is_tracking_postponed = False
        self._tracked_at = 0.0
        self._began_at = clock.now()
        # A cache that maps each key to its record and the decoded content.
        self._decoded_by_key: dict[str, tuple[Any, Any]] = {}
        self._observers: dict[ServiceGroup, RosterObserver] = {}
        self._trust: object = None  # The operator list under which the observers have read.
        self._at_risk = FactAuthors(at_risk.FACT_NAME)  # The members that may soon be terminated.
        # The members that publish alarm readings for each group.
        self._alarm_readers: dict[ServiceGroup, FactAuthors] = {}
        # The summary of each stored revision, keyed by its signature. None means unreadable.
        self._revision_summaries: dict[ServiceGroup, dict[bytes, RevisionSummary | None]] = {}
        # The groups whose stored rollout looked outdated at startup and is not trusted yet.
        self.distrusted: dict[ServiceGroup, StoredState] = {}
        self.declared = DeclaredSpecs()
        host.group_configs.set_selection_reader(self._list_selected_configs)

    def use_declared(self, declared: DeclaredSpecs) -> None:
        self.declared = declared

    def is_fleet_group(self, group: ServiceGroup) -> bool:
        """Return whether a fleet file has changed a group, so that all members follow rollouts."""
        rollout = self.get_rollout(group)
        return rollout is not None and rollout.mark is not None

    def ignore_if_outdated(self, group: ServiceGroup, stored: StoredState) -> None:
        """Hide a rollout from every reader on this host if it predates the service's state."""
        self.distrusted[group] = stored
        if reason := self.describe_outdated(group):
            self.host.journal.write("change", group.service, reason, level="warning")
        else:
            self.trust(group)

    def trust(self, group: ServiceGroup) -> None:
        """Stop comparing the group's rollout with the state of the local service."""
        self.distrusted.pop(group, None)

    def trust_if_served(self, group: ServiceGroup, members: Iterable[RolloutCandidate]) -> None:
        """Trust the group's rollout if another member is serving its desired state."""
        rollout, _ = self._decode(group)
        if rollout is not None and any(
            member.id != self.own_member_id
            and member.health is MemberHealth.ALIVE
            and member.serving
            and rollout.desired.matches(member.running_state)
            for member in members
        ):
            self.trust(group)
            self.host.changed.notify_all()

    def find_kept_state(self, group: ServiceGroup) -> RolloutTarget | None:
        """Return the state that the service keeps if its rollout is hidden, and otherwise None.

        The result is not cached, because both the service and the stored revisions can change.
        """
        if (stored := self.distrusted.get(group)) is None:
            return None
        rollout, _ = self._decode(group)
        service = self.host.services.get(group.service)
        if rollout is None or service is None or service.spec.service_group != group:
            return None
        record = service.records.current
        opts_out = rollout.mark is None and explain_opt_out(service.spec, rollout.desired)
        if record.choice is None or opts_out:
            return None
        config = stored.config if record.pin is None else record.pin
        state = RolloutTarget(record.choice.release, config, record.pin_hash if record.pin else "")
        desired_states = (summary.desired for summary in self._summarize_revisions(group))
        if is_outdated(rollout, state, stored, desired_states):
            return state
        self.trust(group)
        return None

    def describe_outdated(self, group: ServiceGroup) -> str:
        """Return why the group's rollout is ignored, or an empty string if it is not."""
        if (state := self.find_kept_state(group)) is None:
            return ""
        return (
            f"the stored rollout of {group} is older than {state}, so this host ignores the "
            "rollout and keeps that state"
        )

    def get_desired_state(self, group: ServiceGroup) -> RolloutTarget:
        """Return the last good state, or ANY if the group has had no rollout."""
        rollout = self.get_rollout(group)
        return rollout.desired if rollout is not None else self.find_kept_state(group) or ANY_STATE

    def _list_selected_configs(self, group: ServiceGroup) -> list[ConfigId]:
        """Return the desired configuration, the one being rolled out, and earlier good ones."""
        if (rollout := self.get_rollout(group)) is None:
            return []
        is_advancing = rollout.open and not rollout.forced_rollback_reason
        states = [rollout.desired, rollout.target if is_advancing else rollout.base]
        states += [summary.desired for summary in self._summarize_revisions(group)]
        return list(dict.fromkeys(state.config_id for state in states if state.config))

    def list_groups(self) -> list[str]:
        """Return the names of the groups that have had a rollout."""
        # The key of a rollout document is group/GROUP/change.
        return [
            key.split("/")[1] for key in self.host.records.keys("group/") if key.endswith("/change")
        ]

    def get_rollout(self, group: ServiceGroup) -> Rollout | None:
        """Return the group's current rollout, or None if it is missing, outdated or unreadable."""
        rollout, _ = self.read(group)
        return rollout

    def get_read_error(self, group: ServiceGroup) -> str:
        """Return why the group's rollout is unreadable, or an empty string.

        The most likely cause is that a newer version of Stead wrote it.
        """
        _, read_error = self.read(group)
        return read_error

    def read(self, group: ServiceGroup) -> tuple[Rollout | None, str]:
        """Return the group's rollout, or None and the reason if the rollout is unreadable."""
        if self.distrusted and self.find_kept_state(group) is not None:
            return None, ""
        return self._decode(group)

    def _decode(self, group: ServiceGroup) -> tuple[Rollout | None, str]:
        key = document.key_of(group)
        record = self.host.records.get(key)
        if record is None or record.body is None:
            return None, ""
        cached_record, cached_result = self._decoded_by_key.get(key, (None, None))
        if cached_record is record:
            result: tuple[Rollout | None, str] = cached_result
            return result
        rollout, read_error = document.read_or_none(record, group)
        if rollout is not None:
            rollout = self._restore_hashes(rollout)
            rollout = self._restore_mark(rollout)
        self._decoded_by_key[key] = (record, (rollout, read_error))
        if read_error:
            self.host.journal.write(
                "change", str(group), f"cannot read the rollout: {read_error}", level="warning"
            )
        return rollout, read_error

    def _restore_mark(self, rollout: Rollout) -> Rollout:
        """Take the fleet's mark from an earlier revision, if the stored one lacks it."""
        records = self.host.records
        has_declaration = records.get(FLEET_KEY) is not None or records.keys(PROJECT_PREFIX)
        if rollout.mark is not None or not has_declaration:
            return rollout
        marks = (summary.mark for summary in self._summarize_revisions(rollout.group))
        return replace(rollout, mark=next(filter(None, marks), None))

    def _restore_hashes(self, rollout: Rollout) -> Rollout:
        """Take the configuration hashes that the stored revision lacks from earlier revisions."""
        if all(state.config_hash or not state.config for state in (rollout.base, rollout.target)):
            return rollout
        summaries = list(self._summarize_revisions(rollout.group))
        targets = {
            summary.rollout_id: summary.target
            for summary in summaries
            if summary.target.config_hash
        }
        summaries.sort(key=lambda summary: summary.rollout_id != rollout.id)
        base = rollout.base.with_hash_from(
            summary.desired.with_hash_from([targets.get(summary.rollout_id, ANY_STATE)])
            for summary in summaries
        )
        target = rollout.target.with_hash_from([targets.get(rollout.id, base)])
        return replace(rollout, base=base, target=target)

    def _cache(self, key: str, record: Record, decoded: object) -> None:
        """Keep a decoded fact, and occasionally drop those of the members that are forgotten."""
        records, cache = self.host.records, self._decoded_by_key
        if len(cache) >= len(records):
            self._decoded_by_key = {
                name: entry for name, entry in cache.items() if records.get(entry[0].key)
            }
        self._decoded_by_key[key] = (record, decoded)

    def view(self, group: ServiceGroup) -> View:
        """Return the observed state of the rollout's current and former members."""
        rollout = self.get_rollout(group)
        if (trust := self.host.ring.lock.trust) is not self._trust:
            self._trust = trust
            self._observers.clear()  # Other members' reports may count now.
        observer = self._observers.get(group)
        if rollout is None:
            self._observers.pop(group, None)
            return EMPTY_VIEW
        if observer is None or observer.rollout is not rollout:
            observer = RosterObserver(
                rollout,
                self.own_member_id,
                self._began_at,
                lambda member: self.report(member, group),
            )
            self._observers[group] = observer
        return observer.view(
            self.host.records, self.host.ring.members, self.get_alarm_reading(rollout), clock.now()
        )

    def polling_member(self, members: Sequence[GroupMember]) -> str:
        """Return the ID of the member that polls the depot and AWS, or "" if none can."""
        leader = self.leases.leader(members[0].group) if members else None
        leader_id, _ = leader or ("", 0)
        at_risk_ids = {member_id.hex() for member_id in self._at_risk.find_in(self.host.records)}
        return choose_polling_member(members, leader_id, at_risk_ids)

    def get_alarm_reading(self, rollout: Rollout) -> RolloutAlarmReading | None:
        """Return the newest reading of the rollout's alarms from a reachable member."""
        if not rollout.policy.alarms or not rollout.open:
            return None
        if (readers := self._alarm_readers.get(rollout.group)) is None:
            readers = self._alarm_readers[rollout.group] = FactAuthors(f"{ALARMS}{rollout.group}")
        readings = []
        for member in sorted(
            readers.find_in(self.host.records),
            key=lambda member_id: (member_id != self.own_member_id, member_id),
        ):
            ring_member = self.host.ring.members.get(member)
            record = read_group_fact(self.host.records, member, readers.fact, str(rollout.group))
            is_reachable = member == self.own_member_id or (
                ring_member is not None and ring_member.health <= MemberHealth.SUSPECT
            )
            if not is_reachable or record is None or record.body is None:
                continue
            reading = RolloutAlarmReading.parse(record.body)
            if reading is not None and reading.rollout_id == rollout.id:
                readings.append(reading)
        # A reading that is dated in the future is used only if there is no other.
        return max(
            readings,
            key=lambda candidate: (
                candidate.read_at <= clock.latest_plausible_time(),
                candidate.read_at,
            ),
            default=None,
        )

    def seconds_since_progress(self, rollout: Rollout, view: View) -> float:
        """Return the seconds since this host last saw a rollout make progress."""
        steps = {member_id: report.step for member_id, report in view.reports.items()}
        progress = (rollout.revision_id, steps)
        now = clock.now()
        last_progress, changed_at = self._last_progress.get(rollout.group, (None, now))
        if last_progress != progress:
            changed_at = now
            self._last_progress[rollout.group] = (progress, changed_at)
        return now - changed_at

    def report(self, member: MemberId, group: ServiceGroup) -> MemberReport | None:
        name = f"{REPORT_FACT_PREFIX}{group}"
        key = f"{member.hex()}/{name}"
        record = read_group_fact(self.host.records, member, name, str(group))
        if record is None or record.body is None:
            self._decoded_by_key.pop(key, None)
            return None
        cached_record, cached_report = self._decoded_by_key.get(key, (None, None))
        report: MemberReport | None = cached_report
        if cached_record is not record:
            try:
                report = MemberReport.parse(record.body, key)
            except InputError:
                report = None  # An invalid report counts as missing, so the other members wait.
            self._cache(key, record, report)
        return report

    def revisions(self, group: ServiceGroup) -> list[Rollout]:
        """Return all readable stored revisions of the group's rollouts."""
        decoded = (
            document.read_or_none(record, group)
            for record in self.host.records.history(document.key_of(group))
        )
        return [self._restore_hashes(rollout) for rollout, _error in decoded if rollout is not None]

    def has_begun(self, group: ServiceGroup, expected_id: str) -> bool:
        """Return whether any revision of the given rollout is stored."""
        summaries = self._summarize_revisions(group)
        return any(summary.rollout_id == expected_id for summary in summaries)

    def _summarize_revisions(self, group: ServiceGroup) -> Iterable[RevisionSummary]:
        """Return a summary of each readable stored revision, newest first.

        Each revision is decoded only once, because it may list a thousand members.
        """
        cached = self._revision_summaries.get(group, {})

        def summarize(record: Record) -> RevisionSummary | None:
            if record.signature in cached:
                return cached[record.signature]
            rollout, _ = document.read_or_none(record, group)
            if rollout is None:
                return None
            return RevisionSummary(
                rollout.id,
                rollout.desired,
                rollout.target,
                rollout.settled_mark,
            )

        history = self.host.records.history(document.key_of(group))
        summaries = {record.signature: summarize(record) for record in history}
        self._revision_summaries[group] = summaries
        return filter(None, summaries.values())

    def get_active_target(self, group: ServiceGroup) -> RolloutTarget | None:
        """Return the open rollout's target, or None if there is none or it is rolling back."""
        rollout = self.get_rollout(group)
        if rollout is None or not rollout.open or self.progress(rollout).is_attempt_rolling_back:
            return None
        return rollout.target

    def get_if_rolling_back(self, group: ServiceGroup) -> Rollout | None:
        """Return the current rollout if it is rolling back, and otherwise None."""
        rollout = self.get_rollout(group)
        if rollout is not None and rollout.open and self.progress(rollout).is_attempt_rolling_back:
            return rollout
        return None

    def must_queue_requests(self, group: ServiceGroup) -> bool:
        """Return whether a new rollout must wait for a rollback. A halted one may never end."""
        rollback = self.get_if_rolling_back(group)
        return rollback is not None and not self.progress(rollback).is_rollback_halted

    def progress(self, rollout: Rollout) -> RolloutProgress:
        return RolloutProgress(rollout, NO_MEMBER, LocalState(), self.view(rollout.group))

    @property
    def needs_polling(self) -> bool:
        """Whether a rollout may be open, or is waiting to become trusted."""
        return bool(self._is_tracking_postponed or self._last_progress or self.distrusted)

    def track_progress(self) -> None:
        """Track the progress of all open rollouts, at most once every ROLLOUT_OBSERVER_POLL_S.

        Groups without a local member are included, so that any host can show their status.
        """
        self._is_tracking_postponed = clock.now() < self._tracked_at + ROLLOUT_OBSERVER_POLL_S
        if self._is_tracking_postponed:
            return
        self._tracked_at = clock.now()
        rollouts = [self.get_rollout(ServiceGroup.parse(name)) for name in self.list_groups()]
        open_rollouts = [
            candidate for candidate in rollouts if candidate is not None and candidate.open
        ]
        self._last_progress = {
            active.group: self._last_progress[active.group]
            for active in open_rollouts
            if active.group in self._last_progress
        }
        absent_ids: set[MemberId] = set()
        for rollout in open_rollouts:
            view = self.view(rollout.group)
            # The call records when the rollout last advanced. Its result is not needed here.
            self.seconds_since_progress(rollout, view)
            absent_ids.update(view.unreachable_s)
        # A forgotten member would lose its departure and its report, and count as unreachable.
        self.host.ring.members.retain(absent_ids)
