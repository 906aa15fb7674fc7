"""Start, signal, adopt and remove service processes, and monitor their exits and logs.

The holder gives each start of a service a unique start ID and stores a record of the process on
disk, so that a later holder can adopt it.

Each service name has at most one main process. After that process exits, its leftover processes are
killed only when it is forgotten or replaced. Until then it remains a zombie, so that its PID,
process group ID and session ID cannot be reused.

A start is refused if processes of the previous instance cannot be killed, because running two
instances by accident is worse than running none.

See `server.py` for the holder's socket and `supervisor_child.py` for the supervisor process.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Mapping, MutableSequence, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from typing import Final

from steadlib.limits import HOLDER_SERVICES_MAX, KIB, LOG_PIPE_SIZE
from steadlib.linux import procfs
from supervisor.holder.cgroup_setup import CgroupParent
from supervisor.holder.kept_sockets import SOCKET_NAME_PREFIX, KeptSocket, KeptSockets
from supervisor.holder.log_writer import LogPipe, allowed_in_pipes, make_pipe, pipe_size
from supervisor.holder.loop import Loop
from supervisor.holder.orphans import Orphans
from supervisor.holder.own_ports import OwnPorts, SeccompFdChannel, duplicate_listeners
from supervisor.holder.process import LEASE_MESSAGE, NO_PIDFD, ChildProcess, adopt
from supervisor.holder.processtree import get_cgroup_name, iter_instance_pids
from supervisor.holder.protocol import (
    SERVICE_NAME,
    Event,
    HeldProcess,
    StartRequest,
    serialize_processes,
    to_dict,
)
from supervisor.holder.readiness import (
    NotifySocket,
    ReadinessChannel,
    ReadyPipe,
    open_channel,
    remove_channel_files,
    reopen_channel,
)
from supervisor.holder.registry import (
    ProcessRecord,
    Registry,
    as_adopted,
    as_exited,
    as_ready,
    rename_record,
    strip_instance_suffix,
)
from supervisor.holder.spawn import ChildResources, SpawnError, spawn
from supervisor.holder.standby import BindWatcher
from supervisor.holder.thrashing import ThrashingGuard

# The pause between reads of a readiness channel. A service that reports progress in a loop wakes
# the holder at most 20 times per second.
NOTIFY_PAUSE_S: Final = 0.05
# The pause between 1 MiB reads of a log pipe that exceeds its rate limit. It limits the cost of a
# flood to a few percent of one CPU.
LOG_PAUSE_S: Final = 0.005
# The pause between checks for the processes that outlive their main process in a planned stop.
STOP_POLL_S: Final = 0.05
# The name prefixes of the log pipes and readiness channels that are passed across exec. They are
# part of the upgrade protocol, so never change them.
LOG_FD_PREFIX, READINESS_FD_PREFIX = "log ", "ear "


class RefusedError(Exception):
    """A request cannot be executed. The message is sent as the reply's `error`."""


class ProcessTable:
    """The holder's service processes, by name.

    The table takes two callbacks: one for process events and one for log messages to the operator.
    """

    def __init__(
        self,
        registry: Registry,
        loop: Loop,
        cgroup_parent: CgroupParent,
        boot_id: str,
        emit_event: Callable[[Event], None],
        log_message: Callable[[str], None],
        orphans: Orphans,
        bind_watcher: BindWatcher,
    ) -> None:
        self._orphans = orphans
        # The bind() handlers of services that open their own ports.
        self._bind_watcher = bind_watcher
        self._registry = registry
        self._loop = loop
        self._cgroup_parent = cgroup_parent
        self._thrashing_guard = ThrashingGuard(loop, cgroup_parent, log_message)
        self._boot_id = boot_id
        self._emit_event = emit_event
        self._log_message = log_message
        self._processes: dict[str, ChildProcess] = {}
        self._logs: dict[str, LogPipe] = {}
        self._pipe_memory_limit = allowed_in_pipes()
        self.sockets = KeptSockets()
        self._inherited_fds: dict[str, int] = {}
        # The channels of services that may still send readiness notifications.
        self._channels: dict[str, ReadinessChannel] = {}
        # The start IDs for which a notification from an unrelated process has already been logged.
        self._foreign_sender_logged: set[str] = set()

    def prepare_handover(self) -> dict[str, int]:
        """Return the file descriptors, by name, to pass across exec during an upgrade."""
        channel_fds = {
            f"{READINESS_FD_PREFIX}{service}": channel.fileno()
            for service, channel in self._channels.items()
        }
        return (
            {
                f"{LOG_FD_PREFIX}{service}": log.flush_for_handover()
                for service, log in self._logs.items()
            }
            | channel_fds
            | self.sockets.get_handover_fds()
        )

    def adopt_all(self, fds: Mapping[str, int]) -> None:
        """Adopt the processes of the previous holder and any descriptors passed across exec.

        If a record is from a newer holder, raise NewerRecordError before touching any process.
        """
        self._inherited_fds = {
            name: fd
            for name, fd in fds.items()
            if name.startswith((LOG_FD_PREFIX, READINESS_FD_PREFIX))
            and not name.startswith(SOCKET_NAME_PREFIX)
        }
        self.sockets.adopt(fds)
        records, warnings = self._registry.load()
        for warning in warnings:
            self._log_message(warning)
        for service, record in records.items():
            process = adopt(record, self._boot_id, self._orphans)
            if process is None:
                self._clean_up_missing_process(service, record)
            else:
                self._adopt(service, process)
        self._bind_watcher.take_over()
        # The remaining descriptors belong to exited processes whose output has already been logged.
        for name, fd in self._inherited_fds.items():
            # Both prefixes have the same length.
            prefix, service = name[: len(LOG_FD_PREFIX)], name[len(LOG_FD_PREFIX) :]
            self._log_message(
                f"{service}: closing an inherited {prefix}descriptor that belongs to no process"
            )
            os.close(fd)
        self._cgroup_parent.remove_unused(
            path for process in self._processes.values() for path in process.record.cgroup_paths
        )
        self._thrashing_guard.watch()

    def list_running_services(self) -> list[str]:
        return [service for service, process in self._processes.items() if process.running]

    def list(self) -> list[dict[str, object]]:
        return serialize_processes(
            [process.record.process_info for process in self._processes.values()]
        )

    def start(self, service: str, request: StartRequest) -> dict[str, object]:
        """Start a service and return its `HeldProcess` as a dictionary.

        Raise RefusedError if the service is already running or cannot be started.
        """
        self._free_name(service)
        if not request.listen:
            # Close the previous release's sockets, because this release may bind the ports itself.
            self.sockets.keep(service, addresses=[], fds=[])
        start_id = os.urandom(16).hex()
        started_at = time.time()  # noqa: TID251  Shown to users as a date.
        notify_env = {} if request.notify is None else {"NOTIFY_SOCKET": request.notify}
        request = replace(
            request, env={**request.env, **notify_env, procfs.START_ID_VARIABLE: start_id}
        )
        ready_pipe = None if request.notify_fd is None else f"{request.log}.ready"
        uid, gid = request.owner or (request.uid, request.gid)
        records: list[ProcessRecord] = []  # `commit()` stores the one record here.

        cgroup, warnings = self._cgroup_parent.create_cgroup(
            get_cgroup_name(service, start_id), request.limits, request.shared_memory
        )
        self._thrashing_guard.watch()

        def commit(pid: int, start_time: int, setup_warnings: Sequence[str]) -> None:
            """Record the forked process on disk. `spawn()` calls this before the program runs."""
            held = HeldProcess(
                service=service,
                start_id=start_id,
                pid=pid,
                boot_id=self._boot_id,
                start_time=start_time,
                started_at=started_at,
                running=True,
                containment=self._cgroup_parent.describe(),
                less=[*warnings, *setup_warnings],  # `less` is the protocol's name for warnings.
            )
            record = ProcessRecord(
                process_info=held,
                log_path=request.log,
                log_rate=request.log_rate,
                log_keep=request.log_keep,
                argv=request.argv,
                cgroup_paths=list(cgroup.paths),
                notify_socket_path=request.notify,
                ready_pipe=ready_pipe,
                uid=uid,
                socket_inodes=self.sockets.get_inodes(service),
            )
            records.append(record)
            self._registry.save(record)
            if (seccomp_fd := seccomp_channel.receive()) is not None:
                self._bind_watcher.add(
                    OwnPorts(seccomp_fd, request.own_ports or service, pid, start_id)
                )

        with closing(SeccompFdChannel()) as seccomp_channel, ExitStack() as undo:
            undo.callback(cgroup.remove)
            pipe, log = self._open_log(request, uid, gid, warnings)
            undo.callback(log.close)
            try:
                channel = open_channel(request.notify, ready_pipe, uid, gid)
            except OSError as error:
                raise RefusedError(f"{request.notify or ready_pipe}: {error.strerror}") from error
            notify_socket_fd = None
            if channel is not None:
                undo.callback(channel.close)
                if request.notify is not None:
                    notify_socket_fd = channel.fileno()
            listeners = self.sockets.get_sockets(service) if request.listen else []
            resources = ChildResources(
                log_pipe=pipe,
                cgroup_paths=cgroup.paths,
                keep_open_fd=notify_socket_fd,
                ready_pipe=ready_pipe,
                listen_fds=[listener.fd for listener in listeners],
                seccomp_channel_fd=seccomp_channel.fileno()
                if request.own_ports is not None
                else None,
            )
            pidfd = self._spawn(service, request, commit, resources)
            undo.pop_all()  # The start has succeeded, so keep the cgroup, log and channel.
        process = ChildProcess(records[0], pidfd, is_child=True, orphan_finder=self._orphans)
        self._register(service, process, log, channel)
        return to_dict(process.record.process_info)

    def _spawn(
        self,
        service: str,
        request: StartRequest,
        commit: Callable[[int, int, Sequence[str]], None],
        resources: ChildResources,
    ) -> int:
        """Start the process and return its pidfd, or drop its record and raise RefusedError."""
        try:
            _, pidfd = spawn(request, commit, resources)
        except SpawnError as error:
            with suppress(OSError):  # If this fails, the next holder removes the stale record.
                self._registry.drop(service)
            raise RefusedError(str(error)) from error
        return pidfd

    def _open_log(
        self,
        request: StartRequest,
        uid: int | None,
        gid: int | None,
        warnings: MutableSequence[str],
    ) -> tuple[str, LogPipe]:
        """Create the log pipe for a new process, and return its path and its read end.

        Append to `warnings` if the pipe is smaller than requested.
        """
        try:
            pipe = make_pipe(request.log, uid, gid)
            size = pipe_size(
                sum(log.capacity for log in self._logs.values()), self._pipe_memory_limit
            )
            log = LogPipe(request.log, rate=request.log_rate, keep=request.log_keep, size=size)
        except OSError as error:
            raise RefusedError(f"cannot open log {request.log}: {error.strerror}") from error
        if log.capacity < size:
            warnings.append(
                f"the log pipe is limited to {log.capacity // KIB} KiB: "
                "this user's pipes exceed /proc/sys/fs/pipe-user-pages-soft"
            )
        return pipe, log

    def _free_name(self, service: str) -> None:
        """Remove any exited process with this name so that a new one can start.

        Raise RefusedError if no process can be started under the name.
        """
        if not SERVICE_NAME.match(service):
            raise RefusedError("invalid service name")
        previous = self._processes.get(service)
        if previous is not None:
            if previous.running:
                raise RefusedError(f"already running as pid {previous.pid}")
            self._remove_process(service, previous)
        if len(self._processes) >= HOLDER_SERVICES_MAX:
            raise RefusedError(f"the limit of {HOLDER_SERVICES_MAX} services has been reached")

    def store_sockets(self, service: str, addresses: object, fds: MutableSequence[int]) -> None:
        """Store the listening sockets to pass to the service each time it starts.

        Raise RefusedError unless there is exactly one address for each socket.
        """
        if not SERVICE_NAME.match(service):
            raise RefusedError("invalid service name")
        if (
            not isinstance(addresses, list)
            or not all(isinstance(address, str) for address in addresses)
            or len(addresses) != len(fds)
        ):
            raise RefusedError("expected one address for each socket")
        self.sockets.keep(service, addresses, fds)
        fds.clear()  # The server closes any descriptors that remain in the list.

    def get_listeners(self, service: str) -> tuple[Sequence[KeptSocket], bool]:
        """Return a service's listening sockets and whether the caller must close them.

        If the holder keeps sockets for the service, they are returned with False. Otherwise,
        duplicates of the sockets that the service opened itself are returned with True.
        """
        if stored_sockets := self.sockets.get_sockets(service):
            return stored_sockets, False
        process = self._processes.get(service)
        if (
            process is not None
            and process.running
            and not self._bind_watcher.is_watching(process.record.process_info.start_id)
        ):
            raise RefusedError("the running instance was started without port sharing")
        try:
            return self._duplicate_own_listeners(service), True
        except OSError as error:
            raise RefusedError(f"its ports cannot be shared: {error.strerror}") from error

    def _duplicate_own_listeners(self, service: str) -> Sequence[KeptSocket]:
        process = self._processes.get(service)
        if process is None or not process.running:
            return []
        return duplicate_listeners(
            iter_instance_pids(process.pid, process.record.process_info.start_id)
        )

    def promote(self, service: str, *, by: str, former: str) -> None:
        """Make a service's new instance its current one during a zero-downtime update.

        The process named `by`, such as `web._next`, is renamed to `service`, such as `web`. The
        process that had the name `service` is renamed to `former`. The change is recorded on disk
        first (see `registry.py`). Raise RefusedError on failure.
        """
        if by not in self._processes or former == by or not SERVICE_NAME.match(former):
            raise RefusedError(f"the holder has no process named {by}")
        if (existing := self._processes.get(former)) is not None:
            if existing.running:
                raise RefusedError(f"{former} is already running as pid {existing.pid}")
            self._remove_process(former, existing)
        new_names = {by: service}  # The new name for each old name.
        if service in self._processes:
            new_names[service] = former
        records = {
            new: rename_record(self._processes[old].record, new) for old, new in new_names.items()
        }
        try:
            self._registry.promote(service, by=by, former=former)
        except OSError as error:
            raise RefusedError(f"cannot save the new process names: {error.strerror}") from error
        for record in records.values():
            # A failure is harmless, because the record's file name determines the service name.
            with suppress(OSError):
                self._registry.save(record, durable=False)
        self.sockets.rename(new_names)
        _rename_keys(self._processes, new_names)
        _rename_keys(self._logs, new_names)
        _rename_keys(self._channels, new_names)
        for name, record in records.items():
            self._processes[name].record = record
            self._watch(name)

    def signal(self, service: str, start_id: str, signum: int, *, group: bool) -> bool:
        process = self._find(service, start_id)
        return process is not None and process.send(signum, group=group)

    def stop(self, service: str, start_id: str, signum: int) -> bool:
        process = self._find(service, start_id)
        return process is not None and process.stop(signum)

    def forget(self, service: str, start_id: str) -> None:
        """Remove an exited process from the table. Do nothing if the process is unknown.

        Raise RefusedError if it is still running or its leftover processes cannot be killed.
        """
        process = self._find(service, start_id)
        if process is None:
            return
        if process.running:
            raise RefusedError(f"still running as pid {process.pid}")
        self._remove_process(process.record.process_info.service, process)

    def _find(self, service: str, start_id: str) -> ChildProcess | None:
        """Find a process by its start ID among all instances of a service.

        The name may be out of date, because a client can send a request before it has received the
        reply to `promote`.
        """
        base_name = strip_instance_suffix(service)
        for name, process in self._processes.items():
            if (
                process.record.process_info.start_id == start_id
                and strip_instance_suffix(name) == base_name
            ):
                return process
        return None

    def stop_all(self) -> None:
        for process in self._processes.values():
            process.stop(signal.SIGTERM)

    def kill_former_leader(self, service: str) -> None:
        """Kill all processes of a service, including those that have left their sessions."""
        for name, process in self._processes.items():
            if name.partition(".")[0] == service and process.running:
                process.has_outlived_lease = True
                process.kill_all()
                self._log_message(f"{name}: killed pid {process.pid}, because {LEASE_MESSAGE}")

    def kill_and_remove_all(self) -> None:
        """Kill all remaining processes and remove them from the table."""
        for process in self._processes.values():
            if process.running:
                process.send(signal.SIGKILL, group=True)
        for service, process in self._processes.items():
            if process.running and process.wait_for_exit():
                self._on_exit(service, time.monotonic())
        for service, process in list(self._processes.items()):
            try:
                self._remove_process(service, process)
            except RefusedError as error:  # A process is blocked in the kernel.
                self._log_message(f"{service}: {error}")
        self._cgroup_parent.remove_if_empty()

    def _register(
        self,
        service: str,
        process: ChildProcess,
        log: LogPipe | None,
        channel: ReadinessChannel | None,
    ) -> None:
        self._processes[service] = process
        if channel is not None:
            self._channels[service] = channel
        if log is not None:
            self._logs[service] = log
            self._loop.watch(log.fileno(), lambda: self._drain_log(log))
        self._watch(service)

    def _watch(self, service: str) -> None:
        """Watch a process for readiness and exit under its current name."""
        process, channel = self._processes[service], self._channels.get(service)
        if channel is not None:
            self._loop.watch(channel.fileno(), lambda: self._read_readiness(service))
        if process.running and process.pidfd != NO_PIDFD:
            self._loop.watch(process.pidfd, lambda: self._on_exit(service))

    def _drain_log(self, log: LogPipe) -> None:
        if log.drain():
            self._loop.pause(log.fileno(), LOG_PAUSE_S)

    def _read_readiness(self, service: str) -> None:
        """Process a service's pending readiness notifications."""
        process, channel = self._processes[service], self._channels[service]
        held = process.record.process_info
        if held.ready and isinstance(channel, NotifySocket):
            channel.discard_pending()
            self._loop.pause(channel.fileno(), NOTIFY_PAUSE_S)
            return
        report = channel.receive(process.owns)
        if report.foreign_pid is not None and held.start_id not in self._foreign_sender_logged:
            self._foreign_sender_logged.add(held.start_id)
            self._log_message(
                f"{service}: ignoring a notification from pid {report.foreign_pid}: "
                "the process does not belong to this service or has already exited"
            )
        if report.status:
            self._emit_event(
                {
                    "event": "status",
                    "service": service,
                    "start_id": held.start_id,
                    "text": report.status,
                }
            )
        if not report.ready:
            self._loop.pause(channel.fileno(), NOTIFY_PAUSE_S)
            return
        process.record = as_ready(process.record)
        try:
            self._registry.save(process.record)
        except OSError as error:
            self._log_message(f"{service}: cannot save the ready state: {error.strerror}")
        # The ready message is consumed only now, so that it survives a crash before the save.
        if isinstance(channel, NotifySocket):
            channel.discard_pending()
        else:
            self._close_readiness_channel(service, held.start_id)
        self._emit_event({"event": "ready", "service": service, "start_id": held.start_id})

    def _close_readiness_channel(self, service: str, start_id: str) -> None:
        """Stop watching a service's readiness channel and close it."""
        self._foreign_sender_logged.discard(start_id)
        channel = self._channels.pop(service, None)
        if channel is not None:
            self._loop.unwatch(channel.fileno())
            channel.close()

    def _on_exit(self, service: str, exited_at: float | None = None) -> None:
        process = self._processes[service]
        if process.continue_stop():
            # The pidfd stays readable, so this method is called again after the pause.
            self._loop.pause(process.pidfd, STOP_POLL_S)
            return
        self._loop.unwatch(process.pidfd)
        self._close_readiness_channel(service, process.record.process_info.start_id)
        process.record_exit(self._loop.polled_at if exited_at is None else exited_at)
        log = self._logs.get(service)
        if log is not None:
            # Write the final output to the log before sending the exit event.
            log.drain(LOG_PIPE_SIZE)
        held = process.record.process_info
        self._emit_event(
            {
                "event": "exited",
                "service": service,
                "start_id": held.start_id,
                "code": held.code,
                "signal": held.signal,
                "unknown": held.unknown,
                "cause": held.cause,
                "cause_code": held.cause_code,
            }
        )
        try:
            self._registry.save(process.record, durable=False)
        except OSError as error:
            self._log_message(f"{service}: cannot save the exit status: {error.strerror}")

    def _remove_process(self, service: str, process: ChildProcess) -> None:
        survivors = process.kill_all()
        if survivors:
            raise RefusedError(
                "cannot kill processes left over from the previous start: "
                f"pid {', '.join(map(str, survivors))}"
            )
        try:
            self._registry.drop(service)
        except OSError as error:
            raise RefusedError(f"cannot remove the process record: {error.strerror}") from error
        process.release()
        del self._processes[service]
        self._close_readiness_channel(service, process.record.process_info.start_id)
        log = self._logs.pop(service, None)
        if log is not None:
            self._loop.unwatch(log.fileno())
            log.drain(LOG_PIPE_SIZE)
            log.close()

    def _adopt(self, service: str, process: ChildProcess) -> None:
        """Register a recorded process, and reconnect its log, readiness channel and sockets."""
        held = process.record.process_info
        if not process.is_child:
            process.record = as_adopted(process.record)
        process.cgroup.thaw()  # The previous holder may have crashed while the cgroup was frozen.
        record = process.record
        pipe = self._inherited_fds.pop(f"{LOG_FD_PREFIX}{service}", None)
        log = None
        if record.log_path is not None and (held.running or pipe is not None):
            try:
                log = LogPipe(
                    record.log_path, held.pid, rate=record.log_rate, keep=record.log_keep, pipe=pipe
                )
            except OSError as error:
                self._log_message(
                    f"{service}: cannot capture output: {record.log_path}: {error.strerror}"
                )
        self._register(service, process, log, self._reopen_readiness_channel(service, process))
        lacks_sockets = (
            held.running and record.socket_inodes and not self.sockets.get_sockets(service)
        )
        if lacks_sockets and not self.sockets.recover(
            service, record.socket_inodes, iter_instance_pids(held.pid, held.start_id)
        ):
            self._log_message(
                f"{service}: cannot recover the listening sockets from its processes; "
                "the next update will cause downtime"
            )
        if held.running:
            self._log_message(f"{service}: still running as pid {held.pid}")
        else:
            self._log_message(f"{service}: has already exited")

    def _reopen_readiness_channel(
        self, service: str, process: ChildProcess
    ) -> ReadinessChannel | None:
        """Reopen the readiness channel of an adopted process.

        Return None if the process has exited or can send no further notifications.
        """
        record = process.record
        inherited_fd = self._inherited_fds.pop(f"{READINESS_FD_PREFIX}{service}", None)
        if not record.process_info.running:
            remove_channel_files(record.notify_socket_path, record.ready_pipe)
            if inherited_fd is not None:
                os.close(inherited_fd)
            return None
        try:
            channel, warning = reopen_channel(
                record.notify_socket_path,
                record.ready_pipe,
                record.uid,
                record.process_info.pid,
                process.pidfd,
                inherited_fd=inherited_fd,
            )
        except OSError as error:
            if not record.process_info.ready:
                self._log_message(
                    f"{service}: cannot receive readiness notifications: "
                    f"{record.notify_socket_path or record.ready_pipe}: {error.strerror}"
                )
            return None
        if record.process_info.ready and isinstance(channel, ReadyPipe):
            channel.close()
            return None
        if warning and not record.process_info.ready:
            self._log_message(f"{service}: {warning}")
        return channel

    def _clean_up_missing_process(self, service: str, record: ProcessRecord) -> None:
        """Kill the leftover processes and drop the record of a process that no longer exists."""
        if record.process_info.boot_id == self._boot_id:
            process = ChildProcess(
                as_exited(record), NO_PIDFD, is_child=False, orphan_finder=self._orphans
            )
            if pids := process.kill_all():
                # Keep the entry so that a new start is refused while these processes exist.
                self._processes[service] = process
                self._log_message(
                    f"{service}: leftover processes cannot be killed: "
                    f"pid {', '.join(map(str, pids))}"
                )
                return
            process.release()
        remove_channel_files(record.notify_socket_path, record.ready_pipe)
        self._registry.drop(service)
        self._log_message(
            f"{service}: exited while no holder was running (pid {record.process_info.pid} no "
            "longer exists or was reused)"
        )


def _rename_keys[T](mapping: dict[str, T], names: Mapping[str, str]) -> None:
    """Rename several dictionary keys simultaneously."""
    moved = {new: mapping.pop(old) for old, new in names.items() if old in mapping}
    mapping.update(moved)
