"""Give one service of this host its data, and keep it from running with any other.

core/data_start_rules.py returns a *verdict*, and this module carries it out:

- Data is *staged* beside the data directory, from a backup or from another host.
- The service's clients are paused. The data then becomes the latest *generation*, which is one
  write to a host's disk. Before that write, a failure has changed nothing. After it, every host
  completes its part by itself.
- The host stops the service, and *switches* to the staged data. The replaced data is kept.

For example, the file moves `db` to this host. The service asks `admit` whether it may start, and
gets an *obstacle*, a reason to wait, because the verdict is FETCH. `step` requests a copy from the
former host and stages it. That host begins a new generation, the verdict becomes SWITCH and then
START, and `admit` lets the service start.

- `seen` is the observed situation, from which the verdict follows. Its `known` is the latest
  generation that any host knows of, and its `held` is the one in this host's data directory.
- A *checkpoint* dates the directory within its generation. One that is behind its own backups shows
  that the disk was *reverted* to a snapshot. Its `owner` is a random name for this host's copy.
- A `name` with a dot, such as `db.default`, is the group of a service that no fleet file declares.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from math import inf
from typing import Any, Final, assert_never

from msgspec.structs import replace

from hart.ident import Ident
from hart.runtime.database_data import get_major_version
from hart.runtime.local_files import SQL_SERVERS
from steadlib.errors import ConflictError, NotFoundError, SteadError
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.fleet.core.data_reports import (
    FIRST_GENERATION,
    RECOVERED_PREFIX,
    REPLACED_PREFIX,
    CopyOffer,
    CopyRequest,
    DataReport,
    Generation,
    Migration,
    PendingRestore,
    choose_next_number,
    format_restore_token,
)
from supervisor.fleet.core.data_start_rules import (
    Situation,
    Verdict,
    decide,
    is_emptied,
    is_sole_survivor,
)
from supervisor.fleet.core.release_choice import is_bundled
from supervisor.fleet.core.restore_rules import PartAction, can_be_undone, is_primary
from supervisor.fleet.data import checkpoints, observer
from supervisor.fleet.data.backup_copy import BackupCopy
from supervisor.fleet.data.backup_offers import BackupOffers
from supervisor.fleet.data.backup_scheduler import ServiceBackups, read_location
from supervisor.fleet.data.client_pause import ClientPause, PausedClient
from supervisor.fleet.data.directory_mark import read_mark, write_mark
from supervisor.fleet.data.handover import Handover
from supervisor.fleet.data.migrations_after_restore import Migrator
from supervisor.fleet.data.obstacle_texts import describe_obstacle, describe_restore
from supervisor.fleet.data.planned_restart import PlannedRestart
from supervisor.fleet.data.restore_lead import RestoreLead
from supervisor.fleet.data.restore_part import (
    RestorePart,
    find_hold,
    find_kept_source,
    report_failed_migration,
)
from supervisor.fleet.data.ring_view import RingView, Target
from supervisor.fleet.data.shared_data import SharedData
from supervisor.fleet.data.standby_log import StandbyLog
from supervisor.fleet.data.temporary_files import TemporaryFiles
from supervisor.fleet.data.worker_tasks import Activity, run_task
from supervisor.model.backups.tasks import Convert, FetchCopy, RestorePoint, Stage, Switch
from supervisor.model.backups.undo_ids import format_undo_id
from supervisor.model.lifecycle.events import Event, ServiceState
from supervisor.model.spec.spec import Topology
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.model.timeline.core.entry import EntryCode, EntryKind
from supervisor.service.data.guard import DataObstacle
from supervisor.service.instance import Service

TRANSFER_RETRY_S: Final = (2.0, 300.0)
HANDOVER_RETRY_S: Final = (15.0, 3600.0)  # Each attempt may stop the service.
POLL_S: Final = 0.1  # The interval between steps while a service is stopping.
WAIT_POLL_S: Final = 1.0
STOP_AGAIN_S: Final = 5.0
FILES_POLL_S: Final = 10.0  # No event tells of a service's first file, or the loss of its last one.
# A location that does not respond must not keep a service down. Each backup compares again.
COMPARE_TIMEOUT_S: Final = 30.0


class ServiceData:
    """The data of the service `name`, which need not be loaded on this host."""

    def __init__(
        self, host: Host, name: str, read_view: Callable[[], RingView], wake: Callable[[], None]
    ) -> None:
        self._host, self._name, self._read_view, self._wake = host, name, read_view, wake
        self._service_name = name.partition(".")[0]
        self.backups = ServiceBackups(host, name, wake)
        self._offers = BackupOffers(host, name, wake)
        self._copy = BackupCopy(host, name, read_view, wake)
        self._standby_log = StandbyLog(host, name, wake)
        self._migrator = Migrator()
        self._client_pause = ClientPause(read_view, wake)
        self._own_pause = PausedClient()
        self._part = RestorePart(host, name, self._client_pause, wake)
        self.restore_lead = RestoreLead(host, self._part, self._client_pause, read_view, wake)
        self.planned_restart = PlannedRestart(host, self._service_name, self._client_pause, wake)
        self._transfer = Activity(host, self._service_name, wake, TRANSFER_RETRY_S)
        self._handing_over = Activity(host, self._service_name, wake, HANDOVER_RETRY_S)
        self.shared = SharedData(
            host,
            name,
            read_view=read_view,
            wake=wake,
            is_stopped=self._is_stopped,
            client_pause=self._client_pause,
        )
        self._handover: Handover | None = None
        self._request: CopyRequest | None = None
        self._starting: tuple[PreparedRelease | None, Mapping[str, Any]] = (None, {})
        self._empty_place: str | None = None  # The location in which no backup was found.
        self._timeline: int | None = None
        self.temporary_files = TemporaryFiles()
        self._is_running_emptied = False
        self._is_restoring = False  # Whether an operator's restore is using the staging area.
        self._stop_requested_at = -inf
        # A reverted host starts its supervisor anew, so one comparison with the backups suffices.
        self._is_compared = False
        self._known_in_recovery: Generation | None = None  # Set during `stead lease recover`.

    @property
    def service(self) -> Service | None:
        return self._host.services.get(self._service_name)

    @property
    def is_transferring(self) -> bool:
        """Whether this host is restoring, converting, sending or receiving the data."""
        is_moving = self._handing_over.is_running or self.shared.is_working
        return self._is_restoring or self._transfer.is_running or is_moving

    def is_deciding_restore(self) -> bool:
        """Return whether a restore has yet to begin or may return, which needs this host."""
        return self.restore_lead.is_active or self._part.is_busy(self._read_view())

    def close(self) -> None:
        self.backups.stop()
        self._offers.stop()
        self._copy.stop()
        self._standby_log.stop()
        self.shared.close()
        self.planned_restart.cancel()
        self.restore_lead.close()
        self._part.close()
        self._transfer.cancel()
        self._handing_over.cancel()

    def build_report(self, view: RingView) -> DataReport:
        local = view.records.get(self._name)
        holds_known = local.holds_known and (local.has_had_files or not self._is_empty_member())
        return DataReport(
            known=local.known,
            holds_known=holds_known and not view.has_former_identity_data,
            staged=local.staged,
            timeline=self._timeline,
            is_emptied=self._is_running_emptied,
            is_transferring=self.is_transferring,
            request=self._request,
            offer=self._handover.offer if self._handover else None,
            offer_problem=self._handing_over.problem,
            backup=self.backups.report,
            backups_request=self._copy.request,
            backups_offer=self._offers.backups,
            log_offer=self._offers.log,
            held_copy=self._copy.report,
            migration=self._migrator.status,
            pause_request=self._client_pause.request,
            pause_reply=self._own_pause.build_reply(self.service),
            restore_order=self.restore_lead.build_order(view),
            restore_reply=self._part.build_reply(view),
            home=local.home,
            share=self.shared.build_report(view),
        )

    # --- Decisions

    def admit_to_share(self, prepared: PreparedRelease) -> DataObstacle | None:
        if (obstacle := self.shared.find_obstacle(self._read_view())) is not None:
            self._starting = (prepared, {})
            self._wake()
        return obstacle

    def admit(self, prepared: PreparedRelease, config: Mapping[str, Any]) -> DataObstacle | None:
        """Return why the service must not start now, or None."""
        self._starting, view = (prepared, config), self._step_restore(self._read_view())
        self._wake()
        if self.service is not None:
            self._migrator.note_replacements(view, self.service)
        self._own_pause.update(view, self.service)
        if (seen := self._observe(view, is_starting=True)) is None:
            return self._find_pause(view) or self._find_hold(view, is_starting=True)
        obstacle = self._find_obstacle(view, seen) or self._find_hold(view, is_starting=True)
        if obstacle is not None:
            return obstacle
        self._adopt(view, seen)
        return None

    def step(self, view: RingView) -> float:
        """Act once, and return the monotonic time of the next step."""
        view = self._step_restore(view)
        local, service = view.records.get(self._name), self.service
        if view.known != local.known:
            view.records.save(self._name, known=view.known)
        self._step_handover(view)
        share_at = self.shared.step(view, is_in_use=self._is_worker_busy())
        self._own_pause.update(view, service)
        seen, due_at = self._observe(view), inf
        self._is_running_emptied = seen is not None and seen.is_running and is_emptied(seen)
        self._timeline = seen.timeline if seen is not None and self._is_stopped() else None
        if self._must_switch_unasked(view):
            self._request = None
            self._transfer.ensure(view.known, partial(self._switch, view, is_staged=True))
        elif service is None or seen is None:
            self._transfer.cancel()
            self._request = None
            if service is not None:
                obstacle = self._find_pause(view) or self._find_hold(view)
                due_at = self._enforce(service, obstacle, is_empty=True)
        else:
            due_at = self._step_service(view, service, seen)
        is_usable = self._has_usable_data(view, seen) and not self._part.delays_backups(view)
        backup_at = self._step_backups(view, seen, has_usable_data=is_usable)
        retries = (self._transfer.retry_at, self._handing_over.retry_at, share_at)
        migration_at = self._migrator.step(view, service)
        if service is not None and self._migrator.status is Migration.FAILED:
            report_failed_migration(view, service)
        if self._own_pause.is_active or self._part.is_busy(view):
            due_at = min(due_at, clock.now() + WAIT_POLL_S)
        return min(
            due_at, backup_at, migration_at, *(time for time in retries if time > clock.now())
        )

    def _has_usable_data(self, view: RingView, seen: Situation | None) -> bool:
        if view.has_former_identity_data:
            return False
        if seen is not None:
            return self._find_obstacle(view, seen) is None
        if not self._is_guarded(view):
            return True
        # The service has not been prepared. If it is stopped, the records say what it has left.
        service, local = self.service, view.records.get(self._name)
        if service is None or service.spec.should_run or local.has_joined:
            return False
        is_emptied_since = local.has_had_files and observer.is_empty(service, None)
        return view.known is None or (local.holds_known and not is_emptied_since)

    def _step_backups(
        self, view: RingView, seen: Situation | None, *, has_usable_data: bool
    ) -> float:
        service, copy_at = self.service, self._copy.step(view)
        backup_at = self.backups.step(
            view, service, seen, has_usable_data=has_usable_data, keeps_key=self._copy.needs_key
        )
        login = self.backups.find_archive_login(view, service) if service is not None else None
        offer_at = self._offers.step(view, service if self.backups.is_writer else None, login)
        return min(copy_at, backup_at, offer_at, self._standby_log.step(view, service, login))

    def _must_switch_unasked(self, view: RingView) -> bool:
        """Return whether a switch is due although the service cannot ask to be admitted."""
        local, service = view.records.get(self._name), self.service
        if not local.must_switch:
            return False
        if service is None:  # It has been unloaded, but only this host can pass its data on.
            return True
        # After a restart, the service may wait for a server that waits for this data to return.
        is_returning = local.known is not None and local.known.is_return and not local.has_joined
        is_unprepared = self._get_release()[0] is None
        is_waiting = service.machine.state is ServiceState.WAITING
        has_processes = not service.are_extra_processes_down or service.overlap.has_old_instance
        return is_returning and is_unprepared and is_waiting and not has_processes

    def _is_worker_busy(self) -> bool:
        """Return whether a backup or a restore is using the data directory."""
        report = self.backups.report
        is_saving = report is not None and bool(report.state.running_since)
        return is_saving or self._is_restoring or self._transfer.is_running

    def _get_release(self) -> tuple[PreparedRelease | None, Mapping[str, Any]]:
        """Return the release that runs or wants to start, and its configuration."""
        service = self.service
        if service is None or service.run.prepared is None or service.run.rendering is None:
            return self._starting
        if service.preparation.data_obstacle is not None:
            return self._starting
        return service.run.prepared, service.run.rendering.context["cfg"]

    def _is_guarded(self, view: RingView) -> bool:
        """Return whether the service's data matters enough to delay a start."""
        # The reverse proxy's files are copies of the ring's certificates.
        is_proxy = self.service is not None and is_bundled(self.service.spec.ident)
        return not view.settings.is_disposable and not is_proxy

    def _observe(self, view: RingView, *, is_starting: bool = False) -> Situation | None:
        """Return the situation, or None if there is no service whose data needs protection."""
        service = self.service
        prepared, config = self._starting if is_starting else self._get_release()
        if service is None or not self._is_guarded(view):
            return None
        # A job's data must not wait for its first run, which may be days away.
        if prepared is None and not service.spec.is_job:
            return None
        has_found_no_backup = self._empty_place == view.declaration.backups.place
        if self.shared.is_in_effect(view):
            return self.shared.observe(
                view, has_found_no_backup=has_found_no_backup, is_compared=self._is_compared
            )
        is_waiting = is_starting or self._is_waiting_for_data(service)
        seen = observer.observe(
            view,
            service,
            prepared,
            config,
            has_found_no_backup=has_found_no_backup,
            is_uncompared=is_waiting and not self._is_compared,
        )
        # Without a fleet file, nothing could say that other kinds of data are disposable.
        return seen if "." not in self._name or seen.kind in SQL_SERVERS else None

    def has_had_data(self, view: RingView) -> bool:
        return self._is_guarded(view) and view.known is not None

    def has_lost_data(self) -> bool:
        return self._is_empty_member() and self.has_had_data(self._read_view())

    def _is_empty_member(self) -> bool:
        """Return whether this host is a member of a replicated group, but has no data."""
        service = self.service
        if service is None or service.spec.topology is not Topology.LEADER:
            return False
        prepared = service.run.prepared or service.preparation.waiting_release
        is_replicated = prepared is not None and prepared.templates.uses_founder
        return is_replicated and observer.is_empty(service, prepared)

    def find_obstacle(self) -> DataObstacle | None:
        view = self._read_view()
        seen = self._observe(view)
        return None if seen is None else self._find_obstacle(view, seen)

    def _find_obstacle(self, view: RingView, seen: Situation) -> DataObstacle | None:
        if self._handover is not None and self._handover.is_paused:
            return DataObstacle(f"is paused while its data moves to {self._handover.target_name}")
        if (share_obstacle := self.shared.find_obstacle(view)) and not self._transfer.problem:
            return share_obstacle
        problem = self._transfer.problem
        if seen.source is not None and (report := self._read_source_report(view)) is not None:
            problem = problem or report.offer_problem
        obstacle = describe_obstacle(
            decide(seen), seen, problem, self._service_name, view.host.sys.hostname
        )
        return obstacle or share_obstacle or self._own_pause.obstacle

    def _find_pause(self, view: RingView) -> DataObstacle | None:
        """Return why a service must not run although its data needs no protection."""
        return self.shared.find_obstacle(view) or self._own_pause.obstacle

    def _find_hold(self, view: RingView, *, is_starting: bool = False) -> DataObstacle | None:
        """Return why a restore's change delays a start. A running service is left alone."""
        service, (prepared, _) = self.service, self._starting
        if service is None or prepared is None:
            return None
        if not is_starting and service.preparation.data_obstacle is None:
            return None
        return find_hold(view, service, str(prepared.package.ident))

    def _adopt(self, view: RingView, seen: Situation) -> None:
        """Record that the data directory belongs to the latest generation from now on."""
        # A disk may know a later generation than a ring that has been set up anew.
        held = max(filter(None, (seen.known, seen.held)), default=FIRST_GENERATION)
        known = held if seen.known is not None or held.number else None
        has_had_files = seen.has_had_files and (seen.is_running or not seen.is_empty)
        self._record_held(
            view,
            held,
            known=known,
            has_begun_move=False,
            has_had_files=has_had_files,
            recovery=None,
        )
        if known is not None:
            self._empty_place = None
        if not checkpoints.read_current(view).owner:
            checkpoints.advance(view, owner="")
        self._is_compared = True

    def _record_held(self, view: RingView, held: Generation | None, **changes: object) -> None:
        directory = self._host.root.service(self._service_name) / "data"
        needs_no_inode = view.records.get(self._name).has_joined or write_mark(directory, held)
        inode = 0 if needs_no_inode else read_mark(directory).inode
        if view.is_assigned(view.own_id):
            changes["holder_id"] = view.own_id
        view.records.save(self._name, held=held, inode=inode, is_retired=False, **changes)

    def _step_service(self, view: RingView, service: Service, seen: Situation) -> float:
        obstacle = self._find_obstacle(view, seen) or self._find_hold(view)
        if not self._is_restoring or decide(seen) is Verdict.SWITCH:
            self._carry_out(view, service, seen)
        self._is_compared = self._is_compared or seen.is_running
        due_at = self._enforce(service, obstacle, is_empty=seen.is_empty)
        if obstacle is None and (seen.is_running or service.spec.is_job):
            self._note_data(view, service, seen)
            due_at = clock.now() + FILES_POLL_S
        self._step_recovery(view, service, seen)
        return due_at

    def _step_recovery(self, view: RingView, service: Service, seen: Situation) -> None:
        """Keep a lost host that returns from replacing the data that an operator has confirmed."""
        leases, group = self._host.leases, service.spec.service_group
        if not (term := leases.get_recovery_term(group)):
            self._known_in_recovery = None
            return
        known = self._known_in_recovery = self._known_in_recovery or seen.known
        # After `stead lease recover`, the survivor begins a new generation once it leads in that
        # recovery's term. This outdates whatever the lost hosts have.
        has_taken_over = leases.find_serving_token(group) >= term
        if has_taken_over and known is not None and known == seen.known and is_sole_survivor(seen):
            origin = f"continued on {self._host.sys.hostname} after an operator confirmed a loss"
            number = choose_next_number(known, 0, clock.wall())
            generation = Generation(number, RECOVERED_PREFIX + secrets.token_hex(8), origin)
            self._adopt(view, replace(seen, known=generation))
            self._renew_backups(view)

    def _renew_backups(self, view: RingView) -> None:
        self.backups.stop()  # This forgets their last failure.
        view.records.save(self._name, settings_digest="")
        self._wake()

    def _enforce(self, service: Service, obstacle: DataObstacle | None, *, is_empty: bool) -> float:
        """Stop the service while it has an obstacle, and return the time of the next step."""
        if service.preparation.data_obstacle not in (None, obstacle):
            service.preparation.retry()
        if obstacle is None:
            return inf
        if self._is_stopped():
            return clock.now() + WAIT_POLL_S
        # A start that has met the obstacle is already stopping the remaining processes.
        needs_no_restart = is_empty or service.preparation.data_obstacle is not None
        is_starting = service.machine.state is ServiceState.WAITING and needs_no_restart
        if not is_starting and clock.now() >= self._stop_requested_at + STOP_AGAIN_S:
            self._stop_requested_at = clock.now()
            service.send(Event.RESTART, f"the service {obstacle.reason}")
        return clock.now() + (WAIT_POLL_S if is_starting and is_empty else POLL_S)

    def _note_data(self, view: RingView, service: Service, seen: Situation) -> None:
        """Record that a running service has data, so that it will not start without that again."""
        prepared, _ = self._get_release()
        if seen.is_shared:
            has_data = seen.has_had_files or self.shared.has_lasting_files
        else:
            has_data = seen.has_had_files or observer.has_data(service, prepared)
        if seen.known is None and has_data:
            self._empty_place = None
            seen = replace(seen, known=FIRST_GENERATION)
        # A running service keeps the generation and the directory with which it was admitted.
        is_recorded = view.records.get(self._name).held is not None and seen.has_same_directory
        if not is_recorded or (seen.is_separate and seen.held != seen.known):
            self._adopt(view, seen)
        # An operator's consent to an empty start holds until the service has become ready.
        is_accepted = seen.is_accepted and service.machine.state is not ServiceState.READY
        # A database's files always count. Any other service's first file may be a temporary one.
        is_lasting = bool(seen.kind) or seen.has_had_files or seen.is_shared
        is_lasting = is_lasting or self.temporary_files.has_lasting_file(service)
        has_had_files = seen.has_had_files or (has_data and is_lasting and not seen.is_empty)
        view.records.save(
            self._name, known=seen.known, is_accepted=is_accepted, has_had_files=has_had_files
        )

    def _is_stopped(self) -> bool:
        """Return whether no process uses the data, and none can start without being admitted."""
        if (service := self.service) is None:
            return True
        state, has_obstacle = service.machine.state, service.preparation.data_obstacle is not None
        is_idle = state is ServiceState.DOWN or (state is ServiceState.WAITING and has_obstacle)
        return is_idle and service.are_extra_processes_down and not service.overlap.has_old_instance

    def _is_waiting_for_data(self, service: Service) -> bool:
        """Return whether a service waits for its data. A job does so between its runs too."""
        is_idle_job = service.spec.is_job and self._is_stopped()
        return service.preparation.data_obstacle is not None or is_idle_job

    def _carry_out(self, view: RingView, service: Service, seen: Situation) -> None:
        verdict, is_waiting = decide(seen), self._is_waiting_for_data(service)
        if verdict is not Verdict.FETCH or not is_waiting:
            self._request = None
        match verdict:
            case Verdict.SWITCH | Verdict.SET_ASIDE:
                if self._is_stopped():
                    work = partial(self._switch, view, is_staged=verdict is Verdict.SWITCH)
                    self._transfer.ensure(seen.known, work)
            case Verdict.FETCH:
                if is_waiting:  # Only a service that is ready to start may stop its predecessor.
                    self._step_fetch(view, seen)
            case Verdict.RESTORE:
                if is_waiting:
                    inputs = (verdict, view.declaration.backups)
                    self._transfer.ensure(inputs, partial(self._restore_newest, view, seen))
            case Verdict.CONVERT:
                if self._is_stopped():
                    self._transfer.ensure(verdict, partial(self._convert, view))
            case Verdict.COMPARE:
                self._transfer.ensure(verdict, partial(self._compare, view, seen))
            case (
                Verdict.START
                | Verdict.AWAIT_CONVERSION
                | Verdict.NO_PRIMARY
                | Verdict.AWAIT_LEADER
                | Verdict.AWAIT_SHARE
                | Verdict.HELD_ELSEWHERE
                | Verdict.LOST
                | Verdict.UNKNOWN_DATA
                | Verdict.EMPTIED
                | Verdict.REVERTED
                | Verdict.SUPERSEDED
            ):
                self._transfer.cancel()
            case _:
                assert_never(verdict)

    async def _compare(self, view: RingView, seen: Situation) -> None:
        compare = self.backups.compare if seen.can_be_reverted else self.backups.learn_generation
        try:
            async with asyncio.timeout(COMPARE_TIMEOUT_S):
                await compare(view)
        except (SteadError, OSError) as error:
            message = f"its data is not compared with its backups: {str(error) or 'no response'}"
            self._host.journal.write("service", self._service_name, message)
        self._is_compared = True

    async def _switch(self, view: RingView, *, is_staged: bool) -> None:
        known = view.known
        assert known is not None
        task = Switch(
            service=self._service_name, generation=known.number, has_staged_data=is_staged
        )
        pending = self._part.get_pending(view)
        if is_staged and known.is_return and pending is not None:
            task = replace(task, undone_generation=pending.number)
        elif is_staged and known.restore_id:
            task = replace(task, undo_id=format_undo_id(known.restore_id))
        if known.is_replacement:
            self._repeat_release_hook()
        former = await self.shared.run_alone(partial(run_task, self._host, task))
        # The staged directory may have the mark of the host whose data it has.
        checkpoints.advance(view, view.records.get(self._name).checkpoint.owner)
        self._is_compared = True
        self._record_held(view, known if is_staged else None, staged="", has_had_files=False)
        view.records.save(self._name, settings_digest="")  # This makes a backup due.
        kept = f"; its former data is in {former}" if former else ""
        message = f"the data was {known.origin}{kept}"
        self._host.journal.write("service", self._service_name, message, level="warning")
        if former and known.is_recovery:
            text = f"keeps data in {former} that may have writes which the recovered group lacks"
            self._host.local_timeline.record(
                clock.wall(), EntryKind.LEADER, text, group=view.group, code=EntryCode.PROBLEM
            )

    def _repeat_release_hook(self) -> None:
        if self.service is not None:
            self.service.release_hook.request_repeat()

    # --- Restores

    def _build_stage(self, view: RingView, kind: str) -> Stage:
        location = read_location(self._host, view.declaration.backups, self._name)
        return Stage(service=self._name, kind=kind, location=location, release=self._name_release())

    def _name_release(self) -> str:
        prepared, _ = self._get_release()
        return str(prepared.package.ident) if prepared is not None else ""

    async def _stage(
        self, view: RingView, task: Stage, say: ProgressCallback
    ) -> RestorePoint | None:
        self.shared.require_storage(view)
        if not task.dry_run:
            view.records.save(self._name, staged="")
        return await run_task(self._host, task, say)

    async def _convert(self, view: RingView) -> None:
        view.records.save(self._name, staged="")
        task = Convert(service=self._name, kind="postgresql", release=self._name_release())
        await run_task(self._host, task)
        origin = f"converted to PostgreSQL {get_major_version(Ident.parse(task.release))}"
        self._begin_generation(secrets.token_hex(8), origin)

    def _begin_generation(self, token: str, origin: str, stored_number: int = 0) -> None:
        """Make the staged data the latest generation. `stored_number` is the location's latest."""
        view = self._read_view()
        number = choose_next_number(view.known, stored_number, clock.wall())
        known = Generation(number, token, origin)
        view.records.save(self._name, known=known, staged=token, recovery=None)
        self._wake()

    async def _restore_newest(self, view: RingView, seen: Situation) -> None:
        reports = view.read_all_reports(self._name).values()
        has_backups = any(item.backup and item.backup.state.saved for item in reports)
        task = replace(
            self._build_stage(view, seen.kind),
            at=inf,
            has_own_backups=has_backups,
            lost_generation=(seen.known or FIRST_GENERATION).number,
        )
        known, choice = seen.known, view.records.get(self._name).find_recovery(seen.known)
        if choice is not None:
            task = replace(task, allows_differences=choice.allows_differences)
        if choice is not None and (choice.backup_id or choice.at is not None):
            task = replace(task, backup_id=choice.backup_id, at=choice.at, has_own_backups=False)
        elif known is not None and (source := find_kept_source(view)) is not None:
            # If the last restore has no backup yet, the newest one would undo that restore.
            newest = await self._stage(view, replace(task, dry_run=True), ignore)
            if newest is not None and newest.generation < known.number:
                task = replace(task, backup_id=source.backup_id, at=source.at)
        point = await self._stage(view, task, ignore)
        is_stateless = point is not None and not (point.has_data or point.newest_generation)
        if point is None or (is_stateless and seen.known is None and seen.is_empty):
            self._empty_place = view.declaration.backups.place
            return
        restore_id = secrets.token_hex(8)
        token = format_restore_token(restore_id, task, point, is_recovery=seen.is_loss_confirmed)
        self._begin_generation(token, describe_restore(point), point.newest_generation)

    @asynccontextmanager
    async def stage_restore(
        self, wish: Stage, restore_id: str, say: ProgressCallback
    ) -> AsyncIterator[tuple[RestorePoint, PendingRestore]]:
        """Stage what an operator has chosen, and keep the staging area during the block."""
        view, service = self._read_view(), self.service
        seen = self._observe(view)
        if service is None or seen is None:
            cause = f"has not been started on {self._host.sys.hostname}"
            raise NotFoundError(f"service {self._name}", cause, next="stead fleet status")
        is_busy = self._is_restoring or self.is_deciding_restore()
        if is_busy or decide(seen) is Verdict.SWITCH:
            raise ConflictError(self._name, "is already being restored", next="stead fleet status")
        task = self._build_stage(view, seen.kind)
        task = replace(
            wish,
            kind=task.kind,
            location=task.location,
            release=task.release,
            login=self.backups.find_archive_login(view, service) if seen.is_running else None,
            owner=checkpoints.read_current(view).owner,
            is_separate=seen.is_separate and not wish.backup_id,  # An ID may be any host's.
        )
        self._is_restoring = not wish.dry_run
        try:
            if not wish.dry_run:
                self._request = None
                self._transfer.cancel()
                await self._transfer.wait()
            point = await self._stage(view, task, say)
            if point is None:
                raise NotFoundError(self._name, "has no backup", next="stead backup --list")
            if can_be_undone(seen):
                point = replace(point, undo_id=format_undo_id(restore_id))
            yield point, self._describe_part(restore_id, task, point)
        finally:
            self._is_restoring = False

    def _describe_part(self, restore_id: str, task: Stage, point: RestorePoint) -> PendingRestore:
        view, service = self._read_view(), self.service
        seen = self._observe(view)
        if service is None or seen is None:
            raise ConflictError(self._name, "has been unloaded", next="stead fleet status")
        is_working = (service.serving or service.spec.is_job) and not is_emptied(seen)
        return PendingRestore(
            id=restore_id,
            lead=self._name,
            lead_host=view.own_id,
            base=view.known,
            token=format_restore_token(restore_id, task, point, is_recovery=seen.is_loss_confirmed),
            origin=describe_restore(point),
            stored_number=point.newest_generation,
            may_return=is_working and is_primary(seen) and decide(seen) is Verdict.START,
        )

    def await_lead(self, pending: PendingRestore) -> None:
        """Record the staged part of a restore that another service's host leads."""
        self._read_view().records.save(self._name, restore=pending, staged=pending.token)

    def _step_restore(self, view: RingView) -> RingView:
        """Carry out this host's part in a restore, and return the view that results."""
        part, lead = self._part, self.restore_lead
        if (pending := part.get_pending(view)) is not None:
            match part.decide(view, is_leading=lead.is_active):
                case PartAction.BEGIN:
                    part.begin(view)
                case PartAction.RETURN if pending.lead == self._name:
                    lead.return_with_change(pending)
                case PartAction.RETURN:
                    part.begin_return(view, f"the restore of {pending.lead} has failed")
                case PartAction.FINISH:
                    view.records.save(self._name, restore=None)
                case PartAction.WAIT:
                    pass
            view = self._read_view()
        part.follow_order(view)
        return view

    def accept(self, newer_generation: int = 0) -> str:
        """Let the service start with what its data directory has, and describe that.

        `newer_generation` is one that another ring has begun, and that the operator gives up.
        """
        view = self._read_view()
        if origin := self.shared.give_up_home(view):
            return origin
        self.shared.require_storage(view)
        seen, report = self._observe(view), self.backups.report
        if seen is not None and seen.is_running and is_emptied(seen):
            view.records.save(self._name, has_had_files=False)
            self._wake()
            return f"accepted as empty on {self._host.sys.hostname}"
        stored_number = max(report.state.newer_generation if report else 0, newer_generation)
        is_outdated = seen is not None and stored_number > (seen.held or FIRST_GENERATION).number
        is_outdated = is_outdated or checkpoints.is_behind(view)
        obstacle = self._find_obstacle(view, seen) if seen is not None else None
        if seen is None or not (is_outdated or (obstacle is not None and obstacle.needs_operator)):
            cause = f"is not waiting for a decision about its data on {self._host.sys.hostname}"
            raise ConflictError(self._service_name, cause, next=f"stead why {self._service_name}")
        contents = "an empty directory" if seen.is_empty else "the data that it had"
        origin = f"begun anew on {self._host.sys.hostname} with {contents}, as an operator chose"
        generation = seen.known
        # A new generation would stop the instances that keep the present one.
        if not any(holder.is_assigned for holder in seen.reachable_holders):
            number = choose_next_number(seen.known, stored_number, clock.wall())
            generation = Generation(number, REPLACED_PREFIX + secrets.token_hex(8), origin)
        self._repeat_release_hook()
        self._adopt(view, replace(seen, known=generation))
        checkpoints.advance(view, owner="")  # The former owner's backups are another line of data.
        view.records.save(self._name, is_accepted=True)
        self._renew_backups(view)
        return origin

    # --- Moves

    def _read_source_report(self, view: RingView) -> DataReport | None:
        if (request := self._request) is None:
            return None
        return view.read_report(request.source, request.service)

    def _step_fetch(self, view: RingView, seen: Situation) -> None:
        assert seen.source is not None
        source_id = seen.source.member_id
        name = [name for member_id, name in view.iter_holdings() if member_id == source_id][-1]
        self._request = CopyRequest(source=source_id, service=name, ip=view.get_address())
        view.records.save(self._name, has_begun_move=True)
        if name != self._name:
            view.records.save(self._name, other_name=name)
        report = self._read_source_report(view)
        offer = report.offer if report is not None else None
        if offer is None or offer.target != view.own_id:
            self._transfer.cancel()
        elif offer.copy_id != seen.staged:
            self._transfer.ensure(offer, partial(self._fetch, view, offer))

    async def _fetch(self, view: RingView, offer: CopyOffer) -> None:
        view.records.save(self._name, staged="")
        task = FetchCopy(
            service=self._name,
            release=self._name_release(),
            key=self._host.ring.identity.key.unseal(offer.sealed_key).decode(),
            ip=offer.ip,
            port=offer.port,
            copy_id=offer.copy_id,
            path=offer.path,
        )
        await run_task(self._host, task)
        view.records.save(self._name, staged=offer.copy_id)

    def _is_continued_elsewhere(self, view: RingView) -> bool:
        return any(holder.is_assigned for holder in view.list_holders())

    def _step_handover(self, view: RingView) -> None:
        """Send the data to the host that asks for it, if this host is losing the role."""
        local = view.records.get(self._name)
        is_leaving = local.holds_known and not view.is_assigned(view.own_id)
        if is_leaving and self.service is None and self._is_continued_elsewhere(view):
            view.records.save(self._name, is_retired=True)
            is_leaving = False
        target = view.find_target() if is_leaving else None
        if target is None:
            self._handing_over.cancel()
        else:
            self._handing_over.ensure(target, partial(self._hand_over, view, target))

    async def _hand_over(self, view: RingView, target: Target) -> None:
        def read_report() -> DataReport:
            return self._read_view().read_report(target.member_id, target.service) or DataReport()

        self._handover = Handover(
            self._host,
            view.records,
            target,
            read_report=read_report,
            is_stopped=self._is_stopped,
            wake=self._wake,
        )
        await self._handover.run(view.get_address(), self._client_pause)
