"""Put one service of this host on its share, and keep it from running while that is unusable.

core/shared_data_rules.py returns a *step*, and this module carries it out. Only the probe and the
worker touch the share. Once this host has *joined* it, the supervisor must not touch the service's
data directory either, so `observe` describes the files from the latest probe.

The ring records the files' *home*. Moving them onto a share keeps their *generation*, and taking
them off begins a new one, which outdates the other members.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from math import inf
from typing import Final

from msgspec.structs import replace

from hart.runtime.local_files import (
    NON_DATA_ENTRIES,
    NOT_DATA,
    SQLITE_FILE,
    UPLOAD_DIRECTORY,
    is_data_dir_empty,
)
from steadlib.errors import ConflictError, UnavailableError
from steadlib.limits import JOB_WAIT_S
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ignore
from supervisor.fleet.core.data_reports import Generation, Home, ShareReport, choose_next_number
from supervisor.fleet.core.data_start_rules import Situation
from supervisor.fleet.core.shared_data_rules import (
    Probe,
    ProbeRequest,
    Sharing,
    Step,
    decide_sharing,
    find_stop_request,
    is_alone,
    may_give_up,
)
from supervisor.fleet.data import share_observer
from supervisor.fleet.data.client_pause import ClientPause
from supervisor.fleet.data.directory_mark import write_checkpoint_mark, write_mark
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.share_texts import describe_database, describe_step
from supervisor.fleet.data.share_watch import ShareWatch
from supervisor.fleet.data.worker_tasks import Activity, run_task
from supervisor.model.backups.tasks import ShareAction, UseShare
from supervisor.model.disk_space import DiskSpace
from supervisor.model.lifecycle.events import UP_STATES
from supervisor.service.data.guard import DataObstacle

MOUNT_RETRY_S: Final = (2.0, 60.0)
MOVE_RETRY_S: Final = (15.0, 900.0)  # Each attempt may stop the service.
MOVES: Final = (Step.MOVE_IN, Step.MOVE_OUT)
POLL_S: Final = 0.1
STOP_TIMEOUT_S: Final = 600.0  # A member that never stops must not keep the others down.
PATTERNS: Final = {
    "ignored": "|".join(map(re.escape, NON_DATA_ENTRIES)),
    "not_data": NOT_DATA.pattern,
    "sqlite": SQLITE_FILE.pattern,
    "uploads": UPLOAD_DIRECTORY.pattern,
}


class SharedData:
    """The share of the service `name`. `is_stopped` says whether no process uses its data."""

    def __init__(
        self,
        host: Host,
        name: str,
        *,
        read_view: Callable[[], RingView],
        wake: Callable[[], None],
        is_stopped: Callable[[], bool],
        client_pause: ClientPause,
    ) -> None:
        self._host, self._name, self._read_view, self._wake = host, name, read_view, wake
        self._is_stopped, self._client_pause = is_stopped, client_pause
        self._data_dir = host.root.service(name.partition(".")[0]) / "data"
        self._watch = ShareWatch(host, name, wake)
        self._mounting = Activity(host, name, wake, MOUNT_RETRY_S)
        self._move = Activity(host, name, wake, MOVE_RETRY_S)
        self._may_be_mounted = True  # An earlier supervisor may have attached the share.
        self._is_moving = False  # Whether the service must stop for the last copy of a move.
        self._stop_request = ""

    @property
    def is_working(self) -> bool:
        return self._move.is_running

    @property
    def has_lasting_files(self) -> bool:
        return self._watch.has_lasting_files

    @property
    def space(self) -> DiskSpace | None:
        return self._watch.space

    def close(self) -> None:
        self._watch.stop()
        self._mounting.cancel()
        self._move.cancel()

    def _find_problem(self, step: Step) -> str:
        return self._move.problem if step in MOVES else self._mounting.problem

    def _look(self, view: RingView) -> tuple[Step, Sharing]:
        local, home = view.records.get(self._name), view.home
        seen = Sharing(
            is_declared=bool(view.settings.share), home=home, has_joined=local.has_joined
        )
        if seen.is_declared or home.share_id:
            is_current = not local.is_retired and view.known in (None, local.held or view.known)
            # A service that has started here may write its first file at any moment.
            may_have_files = is_current and not local.has_joined
            seen = replace(
                seen,
                peers=share_observer.list_peers(view),
                unshared_holders=share_observer.list_unshared_holders(view),
                adding_holders=share_observer.list_adding_holders(view),
                own_id=view.own_id,
                is_assigned=view.is_assigned(view.own_id),
                is_loaded=self._name in self._host.services or local.must_switch or local.is_adding,
                is_adding=local.is_adding,
                has_own_files=may_have_files
                and (local.held is not None or not is_data_dir_empty(self._data_dir)),
                challenge=self._watch.written_challenge,
                probe=self._watch.get_result(view.share.path, home.share_id),
            )
        return decide_sharing(seen), seen

    def build_report(self, view: RingView) -> ShareReport | None:
        (step, seen), local = self._look(view), view.records.get(self._name)
        if step in (Step.LOCAL, Step.IDLE):
            return None
        probe, request = seen.probe or Probe(), find_stop_request(seen, self._stop_request)
        is_preparing = share_observer.is_preparing(view)
        return ShareReport(
            has_joined=seen.has_joined,
            is_adding=seen.is_adding,
            has_own_files=seen.has_own_files,
            has_had_files=local.has_had_files and local.holds_known,
            is_preparing=is_preparing,
            has_started=seen.has_joined and local.held is not None and not is_preparing,
            has_fault=probe.fault is not None,
            is_stuck=step in (Step.REFUSE, Step.DISAGREE) or bool(self._find_problem(step)),
            is_attached=probe.is_attached,
            challenge=seen.challenge,
            responses=probe.responses,
            stop_request=self._stop_request,
            has_stopped_for=request if request and self._is_stopped() else "",
        )

    # --- What the service may do

    def is_in_effect(self, view: RingView) -> bool:
        """Return whether the service's data is that on the share, and not that on this host."""
        step, seen = self._look(view)
        return seen.has_joined or not (step in (Step.LOCAL, Step.IDLE) or seen.has_own_files)

    def observe(self, view: RingView, *, has_found_no_backup: bool, is_compared: bool) -> Situation:
        _, seen = self._look(view)
        return replace(
            share_observer.observe(view, seen),
            has_storage=self._find_storage_obstacle(view) is None,
            is_running=self._is_running(),
            has_found_no_backup=has_found_no_backup,
            is_uncompared=not is_compared,
        )

    def _is_running(self) -> bool:
        service = self._host.services.get(self._name)
        return service is not None and service.machine.state in UP_STATES

    def _describe(self, view: RingView, step: Step, seen: Sharing) -> DataObstacle | None:
        mount_point = view.share.mount_point or "its share"
        if problem := self._find_problem(step):
            reason = f"cannot {'move its files' if step in MOVES else 'use its share'}: {problem}"
            return DataObstacle(reason, f"stead why {self._name}", needs_operator=True)
        if step is Step.MOVE_OUT:
            return DataObstacle(f"is moving its files from {mount_point} to this host")
        if step is Step.USE and seen.probe is not None and seen.probe.database:
            return describe_database(seen.probe, mount_point)
        accept = f"stead --on {self._host.sys.hostname} svc accept-data {self._name}"
        return describe_step(step, seen, mount_point, accept)

    def find_notice(self, view: RingView) -> DataObstacle | None:
        """Return how the service differs from its file, even if it may keep running."""
        return self._describe(view, *self._look(view))

    def _find_storage_obstacle(self, view: RingView) -> DataObstacle | None:
        step, seen = self._look(view)
        if not self.is_in_effect(view):
            return None
        if step in (Step.USE, Step.MOVE_OUT):
            # A probe also refreshes what NFS has cached of the files that a restore has replaced.
            is_current = self._watch.has_probed_in(share_observer.read_epoch(view))
            step = Step.USE if is_current and not self._mounting.is_running else Step.CHECK
        # A new supervisor does not stop the service before its first probe.
        if step is Step.USE or (step is Step.CHECK and self._is_running() and self._may_run(seen)):
            return None
        return self._describe(view, step, seen)

    def _may_run(self, seen: Sharing) -> bool:
        return seen.has_joined and (seen.probe is None or seen.probe.is_attached)

    def find_obstacle(self, view: RingView) -> DataObstacle | None:
        """Return why the service must not run."""
        _, seen = self._look(view)
        if self._is_moving or (seen.has_joined and find_stop_request(seen, self._stop_request)):
            return DataObstacle("is paused while its shared files are moved or restored")
        return self._find_storage_obstacle(view)

    def is_usable(self, view: RingView) -> bool:
        """Return whether the latest probe has found the share attached, and nothing replaces it."""
        _, seen = self._look(view)
        is_attached = seen.probe is not None and seen.probe.is_attached
        return is_attached and self.find_obstacle(view) is None

    def require_storage(self, view: RingView) -> None:
        """Raise an error if a restore on this host would not reach the service's files."""
        step, seen = self._look(view)
        is_usable = step in (Step.LOCAL, Step.USE, Step.REFUSE_DATABASE)
        if not is_usable and (self.is_in_effect(view) or self.is_working or seen.home.share_id):
            obstacle = self._describe(view, step, seen) or DataObstacle("is not loaded")
            subject = f"{self._name} on {self._host.sys.hostname}"
            raise UnavailableError(subject, obstacle.reason, next=obstacle.next_step)
        reports = view.read_reports(self._name)
        for peer in seen.peers:  # All hosts stage their data in the same place on the share.
            if peer.report is not None and reports[peer.member_id].is_transferring:
                cause = f"is being restored or moved by {peer.name}"
                raise ConflictError(self._name, cause, next="stead fleet status")

    # --- Work

    def step(self, view: RingView, *, is_in_use: bool) -> float:
        """Act once, and return the monotonic time of the next step.

        `is_in_use` says that a backup or a restore is using the data directory.
        """
        if view.home != view.records.get(self._name).home:
            view.records.save(self._name, home=view.home)
        step, seen = self._look(view)
        if step in (Step.LOCAL, Step.IDLE, Step.LEAVE):
            self._watch.stop()
        else:
            self._watch.ensure(self._build_request(view, seen), share_observer.read_epoch(view))
        # The probes see the stages of a move's last part, which checks its own result.
        if not self._is_moving:
            self._step_move(step, is_in_use=is_in_use)
            self._step_mount(step, seen, is_in_use=is_in_use)
        retries = (self._move.retry_at, self._mounting.retry_at)
        return min((time for time in retries if time > clock.now()), default=inf)

    def _build_request(self, view: RingView, seen: Sharing) -> ProbeRequest:
        return ProbeRequest(
            mount_point=view.share.mount_point,
            directory=view.share.path,
            data_dir=str(self._data_dir),
            share_id=seen.home.share_id,
            member_id=view.own_id,
            challenge=self._watch.challenge,
            challenges={
                peer.member_id: peer.report.challenge
                for peer in seen.peers
                if peer.report and peer.report.challenge
            },
            patterns=PATTERNS,
        )

    def _step_move(self, step: Step, *, is_in_use: bool) -> None:
        if step in MOVES and (self._move.is_running or not is_in_use):
            self._move.ensure(step, self._move_in if step is Step.MOVE_IN else self._move_out)
        elif self._move.is_running or step in (Step.LOCAL, Step.IDLE, Step.USE):
            self._move.cancel()  # In any other step, a failed move keeps its delay.

    def _step_mount(self, step: Step, seen: Sharing, *, is_in_use: bool) -> None:
        if self._mounting.is_running:
            return
        is_unusable = step in (Step.IDLE, Step.REFUSE, Step.CLOSED) and self._may_be_mounted
        must_detach = seen.has_joined and (is_unusable or step is Step.LEAVE)
        # Without the mount, a process that is still working would write to this host's disk.
        if self._is_stopped() and step is Step.ATTACH:
            self._mounting.ensure(step, self._attach)
        elif self._is_stopped() and must_detach and not is_in_use:
            self._mounting.ensure(step, partial(self._detach, is_leaving=step is Step.LEAVE))
        else:
            self._mounting.cancel()

    async def _run(self, action: ShareAction, key: str = "") -> str:
        view = self._read_view()
        task = UseShare(
            service=self._name,
            action=action,
            directory=view.share.path,
            share_id=view.home.share_id,
            member_id=view.own_id,
            challenge=self._watch.challenge,
            key=key,
            adds_files=view.records.get(self._name).is_adding,
        )
        return await run_task(self._host, task)

    def _record_joining(self, share_id: str, *, is_adding: bool) -> None:
        view = self._read_view()
        home = view.home
        if not home.share_id:
            home = Home(home.number + 1, share_id, view.share)
        view.records.save(self._name, home=home, has_joined=True, is_adding=is_adding)

    async def _attach(self) -> None:
        view = self._read_view()
        # The record comes first, because it keeps this process away from the mount.
        if not view.records.get(self._name).has_joined:
            view.records.save(
                self._name, has_joined=True, held=None, has_had_files=False, staged=""
            )
        self._may_be_mounted = True
        is_adding = view.records.get(self._name).is_adding
        service = self._host.services.get(self._name)
        try:
            if service is not None:  # A user's ID cannot change while it has a process.
                await service.relays.leave_user()
            self._record_joining(await self._run(ShareAction.ATTACH), is_adding=False)
        finally:
            if service is not None:
                service.preparation.forget_release()  # Its user may have another ID now.
        self._watch.stop()
        if is_adding:
            message = f"its files have moved to {view.share.path}; nothing was lost"
            self._host.journal.write("service", self._name, message)

    async def _detach(self, *, is_leaving: bool) -> None:
        await self._run(ShareAction.LEAVE if is_leaving else ShareAction.DETACH)
        self._may_be_mounted = False
        if is_leaving:
            records = self._read_view().records
            records.save(
                self._name,
                has_joined=False,
                is_adding=False,
                held=None,
                has_had_files=False,
                staged="",
            )

    async def _move_in(self) -> None:
        key = secrets.token_hex(32)
        await self._run(ShareAction.COPY_IN, key)
        async with self._client_pause.hold(JOB_WAIT_S, ignore):
            self._is_moving = True
            try:
                await self._wait_until(self._is_stopped)
                self._record_joining(await self._run(ShareAction.MOVE_IN, key), is_adding=True)
            finally:
                self._is_moving = False

    async def _move_out(self) -> None:
        key = secrets.token_hex(32)

        async def finish() -> None:
            self._is_moving = True
            try:
                await self._run(ShareAction.MOVE_OUT, key)
                self._record_leaving()
            finally:
                self._is_moving = False
                self._watch.stop()

        await self._run(ShareAction.COPY_OUT, key)
        async with self._client_pause.hold(JOB_WAIT_S, ignore):
            await self.run_alone(finish)

    def _record_leaving(self) -> None:
        view = self._read_view()
        origin = f"moved from {view.share.path} to {self._host.sys.hostname}; nothing was lost"
        number = choose_next_number(view.known, 0, clock.wall())
        held = Generation(number, secrets.token_hex(8), origin)
        # The directory's mark predates the backups of the share, as if its disk had been reverted.
        write_checkpoint_mark(self._data_dir, view.records.get(self._name).checkpoint)
        view.records.save(
            self._name,
            home=Home(view.home.number + 1),
            has_joined=False,
            known=held,
            held=held,
            inode=0 if write_mark(self._data_dir, held) else self._data_dir.stat().st_ino,
            is_retired=False,
            staged="",
        )
        self._host.journal.write("service", self._name, f"its files have {origin}")

    async def run_alone[Result](self, work: Callable[[], Awaitable[Result]]) -> Result:
        """Do work on the service's data. If that is shared, all members stay stopped meanwhile."""
        if not self._read_view().records.get(self._name).has_joined:
            return await work()
        token = self._stop_request = secrets.token_hex(8)

        def have_all_stopped() -> bool:
            _, seen = self._look(self._read_view())
            is_attached = seen.probe is not None and seen.probe.is_attached
            is_first = find_stop_request(seen, token) == token
            return is_attached and is_first and self._is_stopped() and is_alone(seen, token)

        try:
            await self._wait_until(have_all_stopped)
            return await work()
        finally:
            self._stop_request = ""
            self._wake()

    async def _wait_until(self, is_done: Callable[[], bool]) -> None:
        self._wake()
        deadline = clock.now() + STOP_TIMEOUT_S
        while not is_done():
            if clock.now() >= deadline:
                raise UnavailableError(self._name, "does not stop on all of its hosts")
            await asyncio.sleep(POLL_S)

    def give_up_home(self, view: RingView) -> str:
        """Accept the loss of the share if that is what the service waits for, and describe it."""
        _, seen = self._look(view)
        if not may_give_up(seen):
            return ""
        if seen.attached_peers:
            cause = f"still has its share on {seen.attached_peers[0].name}"
            raise ConflictError(self._name, cause, next="mount that share on this host too")
        place = view.share.mount_point if seen.is_declared else self._host.sys.hostname
        origin, known = f"given up with its former share, and begins anew on {place}", view.known
        # The former members must not hand their empty directories over as the current data.
        if known is not None and not seen.is_declared and not seen.has_own_files:
            number = choose_next_number(known, 0, clock.wall())
            known = Generation(number, secrets.token_hex(8), origin)
        view.records.save(self._name, home=Home(view.home.number + 1), known=known)
        self._wake()
        return origin
