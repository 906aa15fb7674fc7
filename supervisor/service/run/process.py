"""Start and signal a service's process through the holder, and clean up after it exits.

The holder gives each process a unique start ID. A process is identified by that ID and never by its
PID, which may be reused. Its exit is reported only once, even if both the start response and an
event mention it.

The PID file in the service directory exists for hooks, and the supervisor does not rely on it. See
steadlib/linux/leftover_processes.py for how leftover child processes are handled.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from hart.runtime import service_dir
from hart.runtime.image_view import ImageView
from hart.runtime.private_view import PrivateView, find_view_obstacle
from hart.runtime.view import wrap_command
from steadlib.errors import SteadError
from steadlib.files import write_atomic
from steadlib.proxy_trust import PROXY_TRUST
from supervisor.base import clock
from supervisor.holder.client.connection import Exited, HolderClient
from supervisor.holder.protocol import CauseCode, HeldProcess, StartRequest
from supervisor.model.memory_reserve import compute_shared_memory, read_total_memory
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.model.template_rendering.templates import LEADER_TERM
from supervisor.model.timeline.core.entry import EntryCode, EntryKind
from supervisor.service.run.reuseport_filter import PLAIN_TCP

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

KILL, TERM = signal.SIGKILL, signal.SIGTERM
# Clock ticks per second, the unit of process start times.
TICKS_PER_SECOND: Final = os.sysconf("SC_CLK_TCK")
EXITS_KEPT: Final = 16  # The number of past exits that are remembered to detect duplicate reports.


def age_s(held_process: HeldProcess) -> float:
    """Return the age of a process in seconds, unaffected by changes to the wall clock."""
    return max(0.0, clock.now() - held_process.start_time / TICKS_PER_SECOND)


async def send_stop_signal(holder: HolderClient, name: str, start_id: str, number: int) -> None:
    """Send SIGKILL to all processes of a start at once, and any other signal in their order."""
    if number == KILL:
        await holder.signal(name, start_id, KILL)
    else:
        await holder.stop(name, start_id, number)


async def remove_from_holder(
    holder: HolderClient, name: str, start_id: str, *, keep_leftovers: bool
) -> None:
    """Remove an exited process from the holder, along with any leftover children.

    If `keep_leftovers` is true, leftover children keep running, and the holder tracks them until
    the next start.
    """
    # Signal 0 only checks whether any children are left.
    if not keep_leftovers or not await holder.signal(name, start_id, 0):
        await holder.forget(name, start_id)


def report_kill(host: HostPort, name: str, event: Exited) -> None:
    """Tell the operator which processes a stop has killed, because their work may be lost."""
    if not event.was_caused_by(CauseCode.STOP_TIMED_OUT):
        return
    text = f"{name} was killed: {event.cause}"
    host.journal.write("service", name, text, level="warning", cause=CauseCode.STOP_TIMED_OUT)
    service = host.services.get(name.partition(".")[0])
    group = str(service.spec.service_group) if service is not None else ""
    host.local_timeline.record(
        clock.wall(), EntryKind.STOP, text, group=group, code=EntryCode.PROBLEM
    )


def build_start_request(
    host: HostPort,
    prepared: PreparedRelease,
    command: Sequence[str],
    env: Mapping[str, str],
    *,
    log: str,
    **fields: Any,
) -> StartRequest:
    """Build the holder request that starts a service's program or hook.

    `log` is the name of the log. Extra keyword arguments become fields of the request.
    """
    view, steps = prepared.view, None
    if isinstance(view, PrivateView):
        # This saves the start of a Python interpreter as a wrapper.
        steps = view.list_steps() or None
        view = None
    elif isinstance(view, ImageView):
        view = replace(view, joined_instances=(), new_instance=log)
    argv, account, env = wrap_command(view, list(command), prepared.account, env)
    # The reverse proxy must keep serving while an application exhausts the shared memory.
    shared_memory = None
    if not prepared.receives_routes:
        shared_memory = compute_shared_memory(read_total_memory(), host.settings.reserved_memory)
    return StartRequest(
        argv=argv,
        env=env,
        cwd=str(prepared.service_dir),
        uid=account.uid,
        gid=account.gid,
        groups=list(account.groups),
        owner=prepared.account.owner,
        log=str(prepared.service_dir / "logs" / f"{log}.log"),
        shared_memory=shared_memory,
        view=steps,
        **fields,
    )


class ServiceProcess:
    """The current or most recent process of a service."""

    def __init__(self, host: HostPort, name: str) -> None:
        self._host, self.name = host, name
        # The name in the holder. During an update, only one of the two instances has the service's
        # own name.
        self.holder_name = name
        self.pid: int | None = None
        self.start_id = ""
        self.containment = ""  # How the process and its children are contained.
        # The limits and privileges that this host does not support.
        self.unsupported_features: tuple[str, ...] = ()
        # Whether the holder has yet to respond to the start request.
        self._is_start_pending = False
        self._exited_ids: tuple[str, ...] = ()  # The start IDs of recently exited processes.
        self._ready_start_id = ""  # The start ID of the last process that reported readiness.

    @property
    def is_alive(self) -> bool:
        """Whether the process is currently running."""
        return self.pid is not None and self._host.holder.is_alive(self.pid)

    def set_holder_name(self, name: str) -> None:
        """Set the name under which the holder tracks the process."""
        self.holder_name = name

    def expect_start(self) -> None:
        self.start_id = ""
        self._is_start_pending = True

    @property
    def has_reported_ready(self) -> bool:
        """Whether the running process has reported readiness.

        The report may arrive before the response to the start request.
        """
        return self._ready_start_id != "" and self._ready_start_id == self.start_id

    def record_ready(self, start_id: str) -> bool:
        """Record a readiness report and return whether it is from the current process."""
        self._ready_start_id = start_id
        return self.has_reported_ready

    async def start(
        self,
        prepared: PreparedRelease,
        args: Sequence[str] = (),
        *,
        term: int = 0,
        trusts_proxy: bool = False,
    ) -> int:
        """Start the process with the given arguments and return its PID.

        `term` is the lease token if this member is the leader. Raise ServiceError if the process
        cannot be started.
        """
        containment = prepared.containment
        env = dict(prepared.env)
        if trusts_proxy:
            declared = prepared.image_view.image.environment if prepared.image_view else {}
            env = {name: declared.get(name, value) for name, value in PROXY_TRUST.items()} | env
        if term:
            env[LEADER_TERM] = str(term)
        has_private_view = prepared.private_view is not None and not find_view_obstacle()
        tmp = None
        if containment.private_tmp and prepared.image_view is None:
            tmp = str(
                await asyncio.to_thread(
                    service_dir.reset_tmp_directory,
                    prepared.get_process_file("tmp"),
                    prepared.account,
                )
            )
            env["TMPDIR"] = tmp
        if prepared.opens_own_ports and prepared.image_view is None:
            # Append each setting to any comma-separated value that the variable already has.
            for name, value in PLAIN_TCP.items():
                env[name] = ",".join(filter(None, [env.get(name), value]))
        request = build_start_request(
            self._host,
            prepared,
            [str(prepared.program), *args],
            env,
            log=prepared.log_name,
            log_keep=containment.log_keep,
            log_rate=containment.log_rate,
            limits=dict(containment.limits),
            no_new_privs=not containment.new_privileges,
            tmp=None if has_private_view else tmp,  # The view has its own /tmp.
            notify=str(prepared.get_process_file("notify"))
            if prepared.probes.uses_sd_notify
            else None,
            notify_fd=prepared.probes.notify_fd,
            listen=True if prepared.listen else None,
            own_ports=self.name if prepared.opens_own_ports else None,
        )
        try:
            held_process = await self._host.holder.start(self.holder_name, request)
        finally:
            self._is_start_pending = False
        self.adopt(held_process)
        if held_process.start_id in self._exited_ids:
            # The process exited before the holder's response arrived.
            self.pid = None
        return held_process.pid

    def adopt(self, held_process: HeldProcess) -> None:
        """Make a process in the holder the service's current process."""
        self.start_id = held_process.start_id
        self.pid = held_process.pid
        self.containment = held_process.containment
        # `less` holds the holder's warnings about the features that it could not provide.
        self.unsupported_features = tuple(held_process.less)
        if held_process.ready:
            self._ready_start_id = held_process.start_id
        self.write_pid_file()

    def write_pid_file(self) -> None:
        """Write the PID file.

        During an update, the file names the most recently started instance, or the one that keeps
        serving once the other is gone.
        """
        with suppress(SteadError):  # Only hooks use the file, and they report it if it is missing.
            write_atomic(self._pid_file, f"{self.pid}\n".encode(), durable=False)

    @property
    def _pid_file(self) -> Path:
        return self._host.root.service(self.name) / "PID"

    def kill_leftovers(self, start_id: str) -> None:
        """Kill the leftover children of an exited program when it is stopped or unloaded."""
        self._host.tasks.create_task(self._remove_from_holder(start_id), name=f"{self.name} forget")

    async def _remove_from_holder(self, start_id: str, *, keep_leftovers: bool = False) -> None:
        # If the process does not exit or the holder is gone, the next start reports it.
        with suppress(SteadError):
            await remove_from_holder(
                self._host.holder, self.holder_name, start_id, keep_leftovers=keep_leftovers
            )

    async def signal(self, signal_number: int) -> None:
        try:
            await send_stop_signal(
                self._host.holder, self.holder_name, self.start_id, signal_number
            )
        except SteadError as error:
            self._host.journal.write(
                "service", self.name, f"cannot send signal {signal_number}: {error.cause}"
            )

    async def handle_exit(self, event: Exited, *, wait: bool, keep_leftovers: bool = False) -> bool:
        """Handle an exit by asking the holder to remove the process and its children.

        If `keep_leftovers` is true, the children keep running. If `wait` is true, wait for the
        removal. The next start happens after the removal in either case.

        Return True if this is the first report of the current process's exit.
        """
        if event.start_id in self._exited_ids:
            return False
        self._exited_ids = (*self._exited_ids, event.start_id)[-EXITS_KEPT:]
        report_kill(self._host, self.name, event)
        removal = self._host.tasks.create_task(
            self._remove_from_holder(event.start_id, keep_leftovers=keep_leftovers),
            name=f"{self.name} forget",
        )
        if wait:
            await removal
        else:
            # Yield so that the removal request is sent before any later request.
            await asyncio.sleep(0)
        if event.start_id != self.start_id and not self._is_start_pending:
            return False
        # The disk may fail, or the service may have replaced the file with something else.
        with suppress(OSError):
            if self.pid is None or self._pid_file.read_text() == f"{self.pid}\n":
                self._pid_file.unlink(missing_ok=True)
        self.start_id = event.start_id
        self.pid = None
        return True
