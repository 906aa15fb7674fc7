"""Keep a copy of the backups that another host writes, and receive its PostgreSQL's log.

core/backup_copy_rules.py defines the terms. When the writer reports a new backup, this host
publishes a request. The writer responds with an *offer* (see backup_offers.py), and a worker
fetches what this host lacks. The log comes directly from the server, into an archive of its own.
That archive is all that this host keeps if the backups are at a remote location.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import UnavailableError
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ignore
from supervisor.base.text import shorten_line
from supervisor.fleet.core import backup_copy_rules
from supervisor.fleet.core.backup_rules import PROBLEM_MAX
from supervisor.fleet.core.data_reports import (
    BackupsOffer,
    BackupsRequest,
    DataReport,
    HeldCopy,
    LogOffer,
)
from supervisor.fleet.data.backup_scheduler import ARCHIVER_RETRY_S, read_location
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.worker_tasks import Activity, run_task
from supervisor.model.backups.copy_state import COPY_STATE_FILE, CopyState
from supervisor.model.backups.log_state import LOG_STATE_FILE, LogState
from supervisor.model.backups.source_paths import is_on_hosts, locate_copies, locate_repository
from supervisor.model.backups.tasks import (
    ArchiveLog,
    BackupSource,
    CopyBackups,
    ServerLogin,
    get_private_dir,
)

RETRY_S: Final = (15.0, 600.0)  # A failed attempt may have transferred much data.
OFFER_POLL_S: Final = 0.1
OFFER_WAIT_S: Final = 60.0
LOG_POLL_S: Final = 10.0  # No event tells of the archiver's progress.


def _read_state[State](path: Path, state_type: type[State]) -> State:
    with suppress(OSError, UnicodeError, msgspec.DecodeError):
        return msgspec.json.decode(path.read_bytes(), type=state_type)
    return state_type()


def has_repository(root: Root, service: str, place: str) -> bool:
    source = BackupSource(service=service, place=place)
    return Path(locate_repository(root, source), "config").exists()


def _find_writer(view: RingView) -> tuple[str, DataReport] | None:
    """Return the other host that makes the only backups of a service, with its report."""
    for member_id, report in view.read_reports(view.name).items():
        backup = report.backup
        if backup is None or not backup.is_writer or backup.is_separate:
            continue
        if backup.state.place == view.backup_place and view.is_reachable(member_id):
            return member_id, report
    return None


class BackupCopy:
    def __init__(
        self, host: Host, name: str, read_view: Callable[[], RingView], wake: Callable[[], None]
    ) -> None:
        self._host, self._name, self._read_view, self._wake = host, name, read_view, wake
        self._directory = get_private_dir(host.root, name)
        self._copying = Activity(host, name, wake, RETRY_S)
        self._archiver = Activity(host, name, wake, ARCHIVER_RETRY_S)
        self._followed = 0.0  # The writer's `saved` at the start of the last successful copy.
        self._is_copy_host = False
        self.request: BackupsRequest | None = None
        self.report: HeldCopy | None = None

    @property
    def needs_key(self) -> bool:
        return self._is_copy_host or self._copying.is_running or self._archiver.is_running

    def stop(self) -> None:
        self._copying.cancel()
        self._archiver.cancel()

    def step(self, view: RingView) -> float:
        """Start or stop the work, and return the monotonic time of the next step."""
        copy_hosts = backup_copy_rules.choose_copy_hosts(view.declaration, self._name)
        self._is_copy_host = view.own_id in copy_hosts
        if not self._is_copy_host:
            self.stop()
            self.report, self._followed = None, 0.0
            return inf
        log = _read_state(self._directory / LOG_STATE_FILE, LogState)
        writer, copies_backups = _find_writer(view), is_on_hosts(view.backup_place)
        if copies_backups:
            state = self._read_copy_state(view)
        else:
            state = CopyState(place=locate_copies(view.backup_place), generation=log.generation)
        if writer is not None and copies_backups:
            self._step_copying(view, *writer, state)
        else:
            self._copying.cancel()
        # The first copy tells whether a directory is shared, and has an archive already.
        is_own_directory = bool(state.place) and not state.is_shared
        can_receive = backup_copy_rules.can_receive_log(view.declaration, self._name, view.own_id)
        log_offer = writer[1].log_offer if writer and is_own_directory and can_receive else None
        if log_offer is None:
            self._archiver.cancel()
        else:
            inputs = (view.backup_place, log_offer)
            self._archiver.ensure(inputs, partial(self._archive, view, log_offer))
        self.report = self._build_report(state, log, wants_log=log_offer is not None)
        times = [self._copying.retry_at, self._archiver.retry_at]
        if log_offer is not None or self.report.is_streaming:
            times.append(clock.now() + LOG_POLL_S)
        return min((time for time in times if time > clock.now()), default=inf)

    def _step_copying(
        self, view: RingView, writer_id: str, report: DataReport, state: CopyState
    ) -> None:
        assert report.backup is not None
        saved, generation = report.backup.state.saved, report.backup.state.generation
        if not state.place:
            self._followed = 0.0
        if saved and saved != self._followed:
            work = partial(self._copy, view, writer_id, saved, generation)
            self._copying.ensure((view.backup_place, writer_id), work)

    def _read_copy_state(self, view: RingView) -> CopyState:
        """Return the state of the copy, unless that is at another place or has been deleted."""
        state = _read_state(self._directory / COPY_STATE_FILE, CopyState)
        if state.place != view.backup_place:
            return CopyState()
        is_present = state.is_shared or has_repository(self._host.root, self._name, state.place)
        return state if is_present else CopyState()

    def _build_report(self, state: CopyState, log: LogState, *, wants_log: bool) -> HeldCopy:
        now_s = clock.wall()
        copy = backup_copy_rules.describe_copy(state, log, now_s)
        problem = self._copying.problem
        is_catching_up = log.is_saving_base and not log.problem
        if wants_log and not (problem or copy.is_streaming or is_catching_up):
            cause = self._archiver.problem or log.problem or "the archive is behind"
            problem = shorten_line(f"PostgreSQL's log is not arriving: {cause}", PROBLEM_MAX)
        if problem:
            earlier_s = self.report.failing_since if self.report is not None else 0
            copy = replace(copy, problem=problem, failing_since=earlier_s or round(now_s))
        return replace(copy, followed=self._followed)

    async def _copy(self, view: RingView, writer_id: str, saved: float, generation: int) -> None:
        location = read_location(self._host, view.declaration.backups, self._name)
        self.request = BackupsRequest(
            source=writer_id, token=secrets.token_hex(8), ip=view.get_address()
        )
        self._wake()
        try:
            offer = await self._await_offer(self.request)
            task = CopyBackups(
                service=self._name,
                location=location,
                token=offer.token,
                ip=offer.ip,
                port=offer.port,
                generation=generation,
            )
            await run_task(self._host, task)
        finally:
            self.request = None
        self._followed = saved

    async def _await_offer(self, request: BackupsRequest) -> BackupsOffer:
        deadline = clock.now() + OFFER_WAIT_S
        while clock.now() < deadline:
            report = self._read_view().read_report(request.source, self._name) or DataReport()
            if report.backups_offer is not None and report.backups_offer.token == request.token:
                return report.backups_offer
            await asyncio.sleep(OFFER_POLL_S)
        writer = self._host.leases.get_member_name(bytes.fromhex(request.source))
        raise UnavailableError(writer, f"does not offer the backups of {self._name}")

    async def _archive(self, view: RingView, offer: LogOffer) -> None:
        assert view.declared is not None
        host, spec, release = self._host, view.declared.parse(), Ident.parse(offer.release)
        if host.installed_packages.find(release) is None:  # It has the programs for the log.
            await host.depots.install(spec.url, release, channel=spec.channel, say=ignore)
        location = read_location(host, view.declaration.backups, self._name)
        task = ArchiveLog(
            service=self._name,
            kind="postgresql",
            location=replace(location, place=locate_copies(location.place)),
            generation=offer.generation,
            login=ServerLogin(host=offer.ip, port=offer.port, password=""),
            remote_release=offer.release,
        )
        await run_task(host, task)
        raise UnavailableError("the archiver", "was stopped")
