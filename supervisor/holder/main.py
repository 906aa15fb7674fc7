"""Run the holder, which owns the service processes so that they survive a supervisor crash.

    python -P -m supervisor.holder.main --state DIRECTORY --supervisor PROGRAM ARGUMENT…

The supervisor's command line can also be given as a single JSON list.

The holder is deliberately small. It uses no third-party packages, asyncio, network access or
configuration, and it leaves all decisions about services to the supervisor. See
docs/internals/decisions.md for the rationale.

A lock on the `LOCK` file ensures that only one holder uses a state directory. The holder starts the
supervisor and restarts it after any crash. If the holder itself is killed, the services keep
running and the next holder adopts them.

The holder kills the processes of a leader whose lease has expired (see `deadlines.py`).

On SIGINT or SIGTERM, the holder asks the supervisor to stop all services. After a second signal or
a timeout, the holder stops them itself, and a third signal kills them immediately. SIGHUP is
forwarded to the supervisor.

A `replace` request makes the holder exec a new version of itself (see `upgrade.py`). With `--check`
as its first argument, the program only checks that it could take over and prints its version.

Exit codes:

- 0: Everything was stopped on request, or the supervisor exited with 84.
- 2: The arguments are invalid.
- 3: A process record was written by a newer holder.
- 6: Another holder is running.
- 9: The state directory is unusable.
- 86: The supervisor reported an error that a restart would not fix.
"""

from __future__ import annotations

import fcntl
import json
import os
import resource
import select
import signal
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from steadlib.errors import ConflictError, FormatError, SteadError, StorageError, UsageError
from steadlib.limits import HOLDER_SERVICES_MAX, LISTEN_MAX, SUPERVISOR_EXIT_TIMEOUT_S
from steadlib.linux import procfs
from steadlib.linux.system_calls import LIBC
from steadlib.version import VERSION
from supervisor.holder import protocol, upgrade
from supervisor.holder.cgroup_setup import find_cgroup_parent
from supervisor.holder.deadlines import Deadlines
from supervisor.holder.loop import Loop
from supervisor.holder.orphans import Orphans
from supervisor.holder.process_table import ProcessTable, RefusedError
from supervisor.holder.registry import NewerRecordError, Registry
from supervisor.holder.server import HolderServer, Reply
from supervisor.holder.spawn import ORIGINAL_NOFILE_LIMIT
from supervisor.holder.standby import BindWatcher
from supervisor.holder.supervisor_child import SupervisorMonitor
from supervisor.holder.upgrade import HandoverState, read_handover

# The time from the first SIGTERM or SIGINT until a forced shutdown. It allows for several typical
# stop timeouts in a row.
HOLDER_STOP_S: Final = 120.0
# The time between the holder's SIGTERM and SIGKILL in a forced shutdown.
HOLDER_GRACE_S: Final = 10.0
# How long to wait for the lock. A child that a crashed holder had just forked keeps the lock until
# it notices that the pipe from its parent has closed.
HOLDER_LOCK_S: Final = 2.0
# The supervisor's exit codes for a requested stop and for an error that a restart would not fix.
EXIT_STOPPED, EXIT_FATAL = 84, 86
LOCK_FD_NAME = "lock"  # The name of the lock's descriptor when it is passed across exec.
PR_SET_CHILD_SUBREAPER = 36
# Each service needs a pidfd, a log pipe, a log file, a notify socket and its listening sockets. The
# remainder is for client connections and briefly opened files.
DESCRIPTORS_NEEDED = (4 + LISTEN_MAX) * HOLDER_SERVICES_MAX + 100
USAGE = "python -P -m supervisor.holder.main --state DIRECTORY --supervisor PROGRAM ARGUMENT…"


class Holder:
    """The holder's main loop and state, from adopting existing processes until exit.

    It is constructed with the absolute path of the state directory, the descriptor that locks that
    directory, and the state that the previous version passed across exec.
    """

    def __init__(self, state_dir: str, argv: list[str], lock: int, handover: HandoverState) -> None:
        self._state_dir = state_dir
        self._lock_fd = lock
        self._handover = handover
        self._next_interpreter: str | None = None  # The interpreter to exec for a pending upgrade.
        self._next_version = ""
        self._python = handover.python or sys.executable
        self._pending_signals: list[int] = []
        self._loop = Loop()
        self._install_signal_handlers()
        self._boot_id = procfs.read_boot_id()
        registry = Registry(state_dir)
        self._cgroup_parent = find_cgroup_parent(state_dir)
        self._orphans = Orphans()
        bind_watcher = BindWatcher(state_dir, self._loop, self._orphans, log_message)
        self._processes = ProcessTable(
            registry,
            self._loop,
            self._cgroup_parent,
            self._boot_id,
            self._broadcast_event,
            log_message,
            self._orphans,
            bind_watcher,
        )
        self._supervisor = SupervisorMonitor(
            registry,
            self._loop,
            self._boot_id,
            argv,
            self._on_supervisor_exit,
            log_message,
            self._orphans,
        )
        self._processes.adopt_all(handover.fds)
        self._deadlines = Deadlines(self._loop, handover.deadlines)
        self._server = HolderServer(
            f"{state_dir}/holder.sock",
            self._loop,
            self._handle_request,
            self._initial_events,
            log_message,
        )
        self._stop_reason: str | None = None  # Set once a shutdown has been requested.
        # The time by which the supervisor must have stopped all services.
        self._stop_deadline = 0.0
        self._exit_code: int | None = None  # Set once the holder has begun to shut down.
        self._kill_at = 0.0  # The time at which the remaining processes get SIGKILL.
        upgrade.unblock_signals()

    def run(self) -> int:
        """Run the event loop until the shutdown is complete, and return the exit code."""
        self._supervisor.begin(time.monotonic())
        while True:
            if self._next_interpreter is not None:
                self._exec_successor(self._next_interpreter)
            now = time.monotonic()
            self._supervisor.tick(now)
            is_supervisor_stopping = self._stop_reason is not None and self._exit_code is None
            if is_supervisor_stopping and now >= self._stop_deadline:
                log_message(f"the services did not stop within {HOLDER_STOP_S:g} s")
                self._begin_shutdown(exit_code=0, now=now)
            if self._exit_code is not None and self._try_finish_shutdown(now):
                return self._exit_code
            self._loop.wait(self._compute_timeout_s(now))
            # The requests come first, because one of them may have moved a deadline.
            for service in self._deadlines.take_expired():
                self._processes.kill_former_leader(service)

    def _try_finish_shutdown(self, now: float) -> bool:
        """Kill the remaining processes once that is due, and return whether the holder can exit."""
        if now < self._kill_at and self._processes.list_running_services():
            return False
        self._processes.kill_and_remove_all()
        # Move the deadline, so that the loop does not spin while the supervisor is still exiting.
        self._kill_at = now + HOLDER_GRACE_S
        if self._supervisor.pid is not None:
            return False
        self._server.flush()
        # A further signal during interpreter shutdown must not override the exit code.
        signal.pthread_sigmask(signal.SIG_BLOCK, upgrade.HANDLED_SIGNALS)
        return True

    def _compute_timeout_s(self, now: float) -> float | None:
        """Return the time until the next deadline, or None if there is no deadline."""
        deadlines = [
            deadline
            for deadline in (self._supervisor.next_deadline(), self._shutdown_deadline())
            if deadline is not None
        ]
        return max(0.0, min(deadlines) - now) if deadlines else None

    def _exec_successor(self, program: str) -> None:
        """Re-execute the holder with the interpreter `program`. Return only if exec fails."""
        self._next_interpreter = None
        self._server.flush()
        fds = {LOCK_FD_NAME: self._lock_fd, **self._processes.prepare_handover()}
        supervisor_argv = upgrade.replace_interpreter(self._supervisor.argv, self._python, program)
        handover = HandoverState(
            python=program,
            version=self._next_version,
            upgrade_count=self._handover.upgrade_count + 1,
            fds=fds,
            deadlines=self._deadlines.by_service,
        )
        # Restore the original limit, because the new version passes its initial limit to children.
        _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (ORIGINAL_NOFILE_LIMIT, hard_limit))
        try:
            command = upgrade.build_command(program, self._state_dir, supervisor_argv)
            upgrade.exec_holder(command, os.environ, handover)
        except OSError as error:
            raise_descriptor_limit()
            log_message(f"{program}: {error.strerror}; the holder continues with its old version")

    def _prepare_upgrade(self, program: str) -> dict[str, str]:
        """Check that `program` can take over, and schedule the exec for after the reply."""
        if self._exit_code is not None or self._stop_reason is not None:
            raise RefusedError("the holder is shutting down")
        if not program.startswith("/"):
            raise RefusedError("the program path is not absolute")
        supervisor_argv = upgrade.replace_interpreter(self._supervisor.argv, self._python, program)
        command = upgrade.build_command(program, self._state_dir, supervisor_argv)
        version, refusal_reason = upgrade.check_successor(command, os.environ)
        if refusal_reason:
            raise RefusedError(refusal_reason)
        self._next_interpreter, self._next_version = program, version
        return {"version": version}

    def _shutdown_deadline(self) -> float | None:
        if self._exit_code is not None:
            return self._kill_at
        return None if self._stop_reason is None else self._stop_deadline

    def _begin_shutdown(
        self, exit_code: int, now: float, *, supervisor_grace_s: float = 0.0
    ) -> None:
        """Begin the shutdown by sending SIGTERM to all services.

        `run()` sends SIGKILL after the grace period.
        """
        if self._exit_code is None:
            self._exit_code = exit_code
            self._processes.stop_all()
            self._kill_at = now + HOLDER_GRACE_S
        self._supervisor.schedule_kill(now + supervisor_grace_s)

    def _on_supervisor_exit(self, code: int | None) -> bool:
        """Handle the supervisor's exit, and return whether to restart it."""
        now = time.monotonic()
        if self._exit_code is not None:
            return False
        if code == EXIT_FATAL:
            self._begin_shutdown(EXIT_FATAL, now)
        elif code == EXIT_STOPPED:
            self._begin_shutdown(exit_code=0, now=now)
        elif self._stop_reason is not None:
            log_message("the supervisor died during shutdown; the holder is stopping the services")
            self._begin_shutdown(exit_code=0, now=now)
        return self._exit_code is None

    # Request handling

    def _broadcast_event(self, event: protocol.Event) -> None:
        # This wrapper is needed because the process table is created before the server.
        self._server.broadcast(event)

    def _initial_events(self) -> list[protocol.Event]:
        return [] if self._stop_reason is None else [{"event": "stop", "reason": self._stop_reason}]

    def _handle_request(self, kind: str, message: Mapping[str, object], fds: list[int]) -> Reply:
        try:
            if kind == "kept":  # This is the only request whose reply carries descriptors.
                return self._list_sockets(_require_string(message["service"]))
            return Reply({"ok": True, **self._dispatch(kind, message, fds)})
        except (RefusedError, ValueError) as error:
            return Reply({"ok": False, "error": str(error)})
        except NewerRecordError as error:
            return Reply({"ok": False, "error": str(error), "newer_format": True})
        except KeyError as error:
            return Reply({"ok": False, "error": f"{kind}: missing field {error}"})
        except Exception as error:  # noqa: BLE001  A bug must not crash the holder.
            sys.excepthook(type(error), error, error.__traceback__)
            return Reply(
                {"ok": False, "error": f"bug in the holder: {type(error).__name__}: {error}"}
            )

    def _dispatch(
        self, kind: str, message: Mapping[str, object], fds: list[int]
    ) -> Mapping[str, object]:
        """Execute a request and return the fields of its reply. See `protocol.py` for the list."""
        match kind:
            case "hello":
                return protocol.Hello(
                    version=protocol.VERSION,
                    boot_id=self._boot_id,
                    pid=os.getpid(),
                    containment=self._cgroup_parent.describe(),
                    cgroups=bool(self._cgroup_parent.version),
                    missing_limits=self._cgroup_parent.list_missing_limits(),
                    program=self._handover.version,
                    turn=self._handover.upgrade_count,
                    takes=protocol.SUPPORTED_FIELDS,
                    supervisor=self._supervisor.describe(time.monotonic()),
                )
            case "attached":
                self._supervisor.note_attached()
            case "start":
                return {"held": self._start_process(message)}
            case "signal":
                return {"sent": self._send_signal(message)}
            case "list":
                return {"held": self._processes.list()}
            case "forget":
                self._processes.forget(
                    _require_string(message["service"]), _require_string(message["start_id"])
                )
            case "keep":
                self._processes.store_sockets(
                    _require_string(message["service"]), message["addresses"], fds
                )
            case "promote":
                self._processes.promote(
                    _require_string(message["service"]),
                    by=_require_string(message["by"]),
                    former=_require_string(message["former"]),
                )
            case "deadline":
                self._set_deadline(_require_string(message["service"]), message["until"])
            case "shutdown":
                self._begin_shutdown(
                    exit_code=0, now=time.monotonic(), supervisor_grace_s=SUPERVISOR_EXIT_TIMEOUT_S
                )
            case "replace":
                return self._prepare_upgrade(_require_string(message["program"]))
            case _:
                raise RefusedError(f"unknown request: {kind}")
        return {}

    def _start_process(self, message: Mapping[str, object]) -> dict[str, object]:
        if self._exit_code is not None:
            raise RefusedError("the holder is shutting down")
        request = protocol.parse_start_request(message["start"])
        return self._processes.start(_require_string(message["service"]), request)

    def _send_signal(self, message: Mapping[str, object]) -> bool:
        service = _require_string(message["service"])
        start_id = _require_string(message["start_id"])
        signum = message["signal"]
        if type(signum) is not int or not 0 <= signum < signal.NSIG:
            raise RefusedError("no such signal")
        if message.get("stop") is True:
            return self._processes.stop(service, start_id, signum)
        return self._processes.signal(service, start_id, signum, group=message["group"] is True)

    def _set_deadline(self, service: str, until: object) -> None:
        if until is None or protocol.is_deadline(until):
            self._deadlines.set(service, until)
        else:
            raise RefusedError("until must be a time or null")

    def _list_sockets(self, service: str) -> Reply:
        listeners, are_duplicates = self._processes.get_listeners(service)
        fds = [listener.fd for listener in listeners]
        return Reply(
            {"ok": True, "addresses": [listener.address for listener in listeners]},
            fds_to_send=fds,
            fds_to_close=fds if are_duplicates else [],
        )

    # Signal handling

    def _install_signal_handlers(self) -> None:
        """Handle the signals that the holder uses, and ignore others that would terminate it.

        If the holder runs as PID 1, the kernel discards all remaining signals anyway.
        """
        reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
        for signum in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD):
            signal.signal(signum, lambda number, _: self._pending_signals.append(number))
        for signum in (
            signal.SIGQUIT,
            signal.SIGUSR1,
            signal.SIGUSR2,
            signal.SIGALRM,
            signal.SIGPIPE,
        ):
            signal.signal(signum, signal.SIG_IGN)
        self._loop.watch(reader, lambda: self._on_signals(reader))

    def _on_signals(self, reader: int) -> None:
        with suppress(BlockingIOError):
            os.read(reader, 4096)
        while self._pending_signals:  # A signal handler may append to the list at any moment.
            signum = self._pending_signals.pop(0)
            if signum in (signal.SIGTERM, signal.SIGINT):
                self._on_stop_signal(signal.Signals(signum).name)
            elif signum == signal.SIGHUP:
                self._supervisor.send(signum)
        procfs.reap_orphans(self._orphans.own_child_pids)

    def _on_stop_signal(self, signal_name: str) -> None:
        now = time.monotonic()
        if self._exit_code is not None:
            log_message(f"received {signal_name} again: killing all processes")
            self._kill_at = now
            self._supervisor.schedule_kill(now)
        elif self._stop_reason is not None or self._supervisor.pid is None:
            again = " again" if self._stop_reason else ""
            log_message(
                f"received {signal_name}{again}: stopping the services without the supervisor"
            )
            self._stop_reason = signal_name
            self._begin_shutdown(exit_code=0, now=now)
        else:
            log_message(
                f"received {signal_name}: stopping the services; send the signal again to force "
                "shutdown"
            )
            self._stop_reason = signal_name
            self._stop_deadline = now + HOLDER_STOP_S
            self._server.broadcast({"event": "stop", "reason": signal_name})


def log_message(text: str) -> None:
    """Write a log line to stderr, as JSON if the supervisor runs with `--json-logs`.

    The JSON format matches supervisor/base/journal/writer.py. If stderr is closed or full, the line
    is dropped so that the holder neither crashes nor blocks.
    """
    line = f"stead holder: {text}"
    if "--json-logs" in sys.argv:
        timestamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        line = json.dumps(
            {"at": timestamp, "level": "warning", "topic": "holder", "because": text[:2000]},
            ensure_ascii=False,
        )
    poll = select.poll()
    poll.register(2, select.POLLOUT)
    with suppress(OSError):
        if poll.poll(0):
            os.write(2, f"{line}\n".encode(errors="replace"))


def acquire_lock(state_dir: str, fd: int | None = None) -> int:
    """Lock `<state>/LOCK`, write this process's PID to it and return its descriptor.

    Pass `fd` if the file is already open. Raise ConflictError if another holder is running.
    """
    if fd is None:
        fd = os.open(
            f"{state_dir}/LOCK", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o644
        )
    deadline = time.monotonic() + HOLDER_LOCK_S
    while True:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() > deadline:
                pid = os.read(fd, 20).decode(errors="replace").strip() or "unknown"
                os.close(fd)
                if procfs.is_habitat(pid):
                    raise ConflictError(
                        state_dir,
                        f"a Habitat supervisor is already running (pid {pid})",
                        next="hab sup term",
                    ) from None
                raise ConflictError(
                    state_dir,
                    f"a supervisor is already running (pid {pid})",
                    next="stead sup status",
                ) from None
            time.sleep(0.02)
            continue
        write_pid(fd)
        return fd


def write_pid(fd: int) -> None:
    """Write this process's PID to the lock file.

    The old PID is overwritten in place so that this works on a full disk. Errors are ignored,
    because the PID is only informational and the lock works without it.
    """
    pid = f"{os.getpid()}\n".encode()
    try:
        written = os.pwrite(fd, pid, 0)
    except OSError:
        written = 0  # Empty the file instead of leaving a stale PID.
    with suppress(OSError):
        os.ftruncate(fd, written)


def parse_arguments(argv: list[str]) -> tuple[str, list[str]]:
    """Return the state directory and the supervisor's command line, or raise UsageError."""
    match argv:
        case ["--state", state_dir, "--supervisor", json_list] if json_list.startswith("["):
            try:
                supervisor_argv = json.loads(json_list)
            except ValueError:
                supervisor_argv = None
        case ["--state", state_dir, "--supervisor", *supervisor_argv]:
            pass
        case _:
            raise UsageError("holder", "invalid arguments", next=USAGE)
    if (
        not isinstance(supervisor_argv, list)
        or not supervisor_argv
        or not all(isinstance(argument, str) for argument in supervisor_argv)
        or not supervisor_argv[0].startswith("/")
    ):
        raise UsageError(
            "--supervisor",
            "expected the absolute path of a program, followed by its arguments",
            next=USAGE,
        )
    # Importing pathlib costs memory.
    return os.path.abspath(state_dir), supervisor_argv  # noqa: PTH100


def run(argv: list[str]) -> int:
    """Run the holder and return its exit code.

    Raise SteadError if it cannot start. Once started, it exits prematurely only if it is killed.
    """
    is_check = argv[:1] == ["--check"]
    state_dir, supervisor_argv = parse_arguments(argv[1:] if is_check else argv)
    handover = read_handover(os.environ)
    try:
        os.makedirs(state_dir, mode=0o755, exist_ok=True)  # noqa: PTH103
        if is_check:
            return run_upgrade_check(state_dir)
        lock = acquire_lock(state_dir, handover.fds.get(LOCK_FD_NAME))
        become_subreaper()
        disable_core_dumps()
        raise_descriptor_limit()
        return Holder(state_dir, supervisor_argv, lock, handover).run()
    except NewerRecordError as error:
        raise FormatError(
            state_dir, str(error), next="start the newer version of Stead again"
        ) from error
    except OSError as error:
        raise StorageError(
            str(error.filename or state_dir), error.strerror or str(error)
        ) from error


def run_upgrade_check(state_dir: str) -> int:
    """Verify that the process records are usable, then print the version and features.

    Reaching this function also proves that all modules can be imported.
    """
    Registry(state_dir).check_formats()
    print(VERSION, upgrade.TWO_INSTANCES_FEATURE, sep="\n", flush=True)
    return 0


def become_subreaper() -> None:
    """Make the kernel reparent orphaned service processes to the holder.

    If this fails, init reaps the orphans.
    """
    LIBC.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def raise_descriptor_limit() -> None:
    """Raise the soft limit on open files, which is often only 1,024.

    Child processes still get the original limit (see `spawn.py`).
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    target = DESCRIPTORS_NEEDED if hard == resource.RLIM_INFINITY else min(DESCRIPTORS_NEEDED, hard)
    if soft != resource.RLIM_INFINITY and soft < target:
        resource.setrlimit(resource.RLIMIT_NOFILE, (target, hard))


def disable_core_dumps() -> None:
    """Disable core dumps so that a crash cannot write secrets to disk.

    The holder's environment and the supervisor's memory contain tokens and service secrets. Only
    the soft limit is lowered, so it can be raised again if necessary. Services have their own
    limits.
    """
    _, hard_limit = resource.getrlimit(resource.RLIMIT_CORE)
    resource.setrlimit(resource.RLIMIT_CORE, (0, hard_limit))


def _require_string(value: object) -> str:
    if not isinstance(value, str):
        raise RefusedError("service and start_id must be strings")
    return value


def main() -> None:
    try:
        sys.exit(run(sys.argv[1:]))
    except SteadError as error:
        message = error.describe()
        if error.next:
            message += f"\n  {upgrade.HINT_PREFIX} {error.next}"
        log_message(message)
        sys.exit(error.exit_code)


if __name__ == "__main__":
    main()
