"""Fork and exec a process, holding it back until its record is on disk.

Between fork and exec, the child blocks on a pipe called the gate:

    1. The holder forks and opens a pidfd.
    2. The child joins its cgroup, applies its limits, closes inherited descriptors and waits.
    3. The holder writes and fsyncs the record, then opens the gate.
    4. The child sets up its session, log, readiness channel, view, user and directory, and execs.
    5. The holder waits for the exec and then replies to the request.

If the holder dies before opening the gate, the pipe closes and the child exits without running
anything. Cgroups, limits and privilege settings that cannot be applied are reported before the
record is written and do not prevent the start.

The child inherits no signal handlers, signal mask or unrelated descriptors. It does get its
readiness descriptor and a duplicate of the receiving end, which it only keeps open (see
`readiness.py`). PR_SET_PDEATHSIG is not used, because services must outlive the holder. A plain
fork() is safe because the holder is small and single-threaded.

See `registry.py` for the record and `process.py` for everything after exec.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import resource
import select
import signal
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from steadlib.limits import FIRST_LISTEN_FD, SERVICE_PIDS_MAX
from steadlib.linux import procfs
from steadlib.linux.enter_view import enter_view
from steadlib.linux.system_calls import LIBC, pidfd_open
from supervisor.holder import own_ports
from supervisor.holder.protocol import StartRequest

# The timeout between opening the gate and exec, during which the event loop is blocked. Only a hung
# file system takes longer.
HOLDER_EXEC_S: Final = 10.0
EXIT_GATE_CLOSED = 125
EXIT_NOT_STARTED = 127
_GATE_OPEN = b"g"  # The byte that the holder writes to open the gate.
PR_SET_NO_NEW_PRIVS = 38
CLONE_NEWNS, MS_BIND, MS_REC, MS_SLAVE = 0x20000, 0x1000, 0x4000, 0x80000
TMP_DIRECTORIES = ("/tmp", "/var/tmp")  # noqa: S108  Mount points for the private /tmp.
# The maximum size of the child's warnings in bytes, so that they fit in one pipe write.
WARNINGS_MAX = 3000
SIGNALS = signal.valid_signals()
# The lowest number for descriptors that a process merely keeps open for the holder. Lower numbers
# have conventional meanings.
MIN_KEPT_FD = 10
# The holder's original soft limit on open files, which every child gets.
ORIGINAL_NOFILE_LIMIT = resource.getrlimit(resource.RLIMIT_NOFILE)[0]


class SpawnError(Exception):
    """A process could not be started. The message names the failed step and the reason."""


@dataclass(frozen=True, slots=True)
class ChildResources:
    """The pipes, sockets and cgroup to set up for a new process."""

    # The named pipe for stdout and stderr, or None to inherit the holder's.
    log_pipe: str | None = None
    cgroup_paths: Sequence[str] = ()  # The directories of the cgroup to join.
    keep_open_fd: int | None = None  # A descriptor that the process inherits only to keep it open.
    ready_pipe: str | None = None  # The named pipe to open as descriptor `request.notify_fd`.
    # The listening sockets to pass as described in sd_listen_fds(3).
    listen_fds: Sequence[int] = ()
    # The socket over which the child sends its seccomp descriptor (see `own_ports.py`).
    seccomp_channel_fd: int | None = None


NO_RESOURCES = ChildResources()


def spawn(
    request: StartRequest,
    commit: Callable[[int, int, list[str]], None],
    resources: ChildResources = NO_RESOURCES,
) -> tuple[int, int]:
    """Start a process and return its PID and a pidfd. Raise SpawnError on failure.

    `commit(pid, start_time, warnings)` must record the process on disk before it returns. The
    warnings describe settings that could not be applied. If `commit` raises OSError, the program is
    not run.
    """
    pipe_fds: list[int] = []
    pid = pidfd = 0  # Each remains 0 until it exists, which tells the error handler what to undo.
    try:
        pipe_fds += os.pipe()
        pipe_fds += os.pipe()
        gate_reader, gate_writer, report_reader, report_writer = pipe_fds
        pid = _fork(request, gate_reader, report_writer, resources)
        # Close the child's pipe ends, or the holder would not see EOF if the child dies.
        for fd in (gate_reader, report_writer):
            pipe_fds.remove(fd)
            os.close(fd)
        pidfd = pidfd_open(pid)
        process = procfs.read_stat(pid)
        assert process is not None, pid  # The child has not been reaped, so it must exist.
        commit(pid, process.start_time, _wait_for_setup(report_reader))
        os.write(gate_writer, _GATE_OPEN)
        _wait_for_exec(report_reader, request.argv[0])
    except (OSError, SpawnError) as error:
        if pid:
            # The child has not been reaped, so its PID cannot have been reused.
            os.kill(pid, signal.SIGKILL)
            os.waitid(os.P_PID, pid, os.WEXITED)
        if pidfd:
            os.close(pidfd)
        if isinstance(error, SpawnError):
            raise
        failed_step = "save the process record" if pidfd else "fork"
        raise SpawnError(f"cannot {failed_step}: {error.strerror}") from error
    finally:
        for fd in pipe_fds:
            os.close(fd)
    return pid, pidfd


def _fork(request: StartRequest, gate_fd: int, report_fd: int, resources: ChildResources) -> int:
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    try:
        pid = os.fork()
        if pid == 0:
            _run_child(request, gate_fd, report_fd, resources)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return pid


def _wait_for_setup(report_fd: int) -> list[str]:
    """Wait for the child to finish its initial setup, and return its warnings.

    The child sends one warning per line and a final NUL. Anything else is an error message.
    """
    poll = select.poll()
    poll.register(report_fd, select.POLLIN)
    report = os.read(report_fd, WARNINGS_MAX + 1) if poll.poll(HOLDER_EXEC_S * 1000) else b""
    if not report.endswith(b"\0"):
        raise SpawnError(
            report.decode(errors="replace") or "the child process did not complete its setup"
        )
    return [line for line in report[:-1].decode(errors="replace").split("\n") if line]


def _wait_for_exec(report_fd: int, program: str) -> None:
    """Wait for exec to close the error pipe. Raise SpawnError if the child reports a failure."""
    poll = select.poll()
    poll.register(report_fd, select.POLLIN)
    if not poll.poll(HOLDER_EXEC_S * 1000):
        raise SpawnError(f"exec: timed out after {HOLDER_EXEC_S:g} s: {program}")
    failure = os.read(report_fd, 4096).decode(errors="replace")
    if failure:
        raise SpawnError(failure)


def _explain_exec(error: OSError, program: str) -> str:
    # Importing pathlib costs memory.
    if isinstance(error, FileNotFoundError) and os.path.exists(program):  # noqa: PTH110
        return f"exec: the interpreter in the shebang line of {program} does not exist"
    return f"exec: {error.strerror}: {program}"


def _run_child(
    request: StartRequest, gate_fd: int, report_fd: int, resources: ChildResources
) -> None:
    """Set up the forked child and exec the program. This function never returns.

    A failure is reported to the holder with the name of the current step.
    """
    step = "gate"
    try:
        signal.set_wakeup_fd(-1)
        # Move the descriptors above the numbers that stdio, readiness and the sockets will take.
        min_fd = max(
            MIN_KEPT_FD, (request.notify_fd or 0) + 1, FIRST_LISTEN_FD + len(resources.listen_fds)
        )
        report_fd = fcntl.fcntl(report_fd, fcntl.F_DUPFD_CLOEXEC, min_fd)
        keep_open_fd = resources.keep_open_fd
        kept_fd = -1 if keep_open_fd is None else fcntl.fcntl(keep_open_fd, fcntl.F_DUPFD, min_fd)
        listen_fds = [fcntl.fcntl(fd, fcntl.F_DUPFD, min_fd) for fd in resources.listen_fds]
        warnings = [
            *_join_cgroup(resources.cgroup_paths),
            *_apply_rlimits(request, resources.cgroup_paths),
            *_mount_private_tmp(request),
        ]
        warnings += _intercept_bind_calls(request, resources.seccomp_channel_fd)
        os.write(report_fd, "\n".join(warnings).encode(errors="replace")[:WARNINGS_MAX] + b"\0")
        # This runs while the holder writes the record. It must happen before waiting at the gate,
        # because the child has also inherited the gate's write end.
        close_all_but(0, 1, 2, gate_fd, report_fd, kept_fd, *listen_fds)
        _reset_signal_handlers()
        if os.read(gate_fd, 1) != _GATE_OPEN:
            os._exit(EXIT_GATE_CLOSED)
        step = "session"
        os.setsid()
        step = "log"
        _redirect_stdio(resources.log_pipe)
        step = "readiness"
        if resources.ready_pipe is not None and request.notify_fd is not None:
            fd = os.open(resources.ready_pipe, os.O_RDWR | os.O_NOFOLLOW)
            # This duplicate preserves the pipe's contents if the service closes its descriptor.
            fcntl.fcntl(fd, fcntl.F_DUPFD, min_fd)
            _move_fd(request.notify_fd, fd)
        step = "sockets"
        for target_fd, fd in enumerate(listen_fds, FIRST_LISTEN_FD):
            _move_fd(target_fd, fd)
        listen_env = _build_listen_env(len(listen_fds))
        step = "private view"
        _enter_view(request)
        step = "user"
        _switch_user(request)
        os.umask(request.umask)
        step = f"directory {request.cwd}"
        os.chdir(request.cwd)
        if request.no_new_privs:
            step = "no_new_privs"
            _check_libc_result(LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
        step = "exec"
        signal.pthread_sigmask(signal.SIG_SETMASK, [])
        # No shell is involved.
        os.execve(request.argv[0], request.argv, {**request.env, **listen_env})  # noqa: S606
    except OSError as error:
        failure = (
            _explain_exec(error, request.argv[0]) if step == "exec" else f"{step}: {error.strerror}"
        )
        os.write(report_fd, failure.encode(errors="replace"))
    except BaseException as error:  # noqa: BLE001  Never return to the holder's loop.
        os.write(report_fd, f"{step}: {type(error).__name__}: {error}".encode())
    finally:
        os._exit(EXIT_NOT_STARTED)


def _reset_signal_handlers() -> None:
    for signum in SIGNALS - {signal.SIGKILL, signal.SIGSTOP}:
        with suppress(OSError, ValueError):  # The C library reserves two signals.
            signal.signal(signum, signal.SIG_DFL)


def _redirect_stdio(log_pipe: str | None) -> None:
    """Connect stdin to /dev/null, and stdout and stderr to the log pipe if there is one."""
    # By the access mode, ordered_stop.py tells a shell's foreground commands from its jobs.
    _move_fd(0, os.open("/dev/null", os.O_RDWR))
    if log_pipe is not None:
        _move_fd(1, os.open(log_pipe, os.O_RDWR | os.O_NOFOLLOW))
        os.dup2(1, 2)


def _enter_view(request: StartRequest) -> None:
    """Apply the request's view, if it has one. The text of an OSError names the failed path."""
    if request.view is None:
        return
    try:
        os.chdir(request.cwd)  # The view may hide the holder's own directory.
        enter_view(request.view)
    except OSError as error:
        raise OSError(error.errno, f"{error.filename}: {error.strerror}") from error


def _switch_user(request: StartRequest) -> None:
    """Set the groups first and the UID last, because changing the UID drops the privileges."""
    if os.geteuid() == 0 and (request.uid is not None or request.gid is not None):
        os.setgroups(request.groups)
    if request.gid is not None:
        os.setgid(request.gid)
    if request.uid is not None:
        os.setuid(request.uid)


def _build_listen_env(socket_count: int) -> dict[str, str]:
    """Return the variables that announce inherited sockets, as in sd_listen_fds(3)."""
    if not socket_count:
        return {}
    return {"LISTEN_FDS": str(socket_count), "LISTEN_PID": str(os.getpid())}


def close_all_but(*keep_open: int) -> None:
    """Close all file descriptors except the given ones.

    They are closed in ranges, because the holder has four descriptors for each service.
    """
    end = 1 + max(map(int, os.listdir("/proc/self/fd")))  # noqa: PTH208
    first = 0
    for fd in sorted({*keep_open, end}):
        if first < fd:  # An empty range may be interpreted as all descriptors.
            os.closerange(first, fd)
        first = fd + 1


def _join_cgroup(cgroup_paths: Sequence[str]) -> list[str]:
    """Move this process into a cgroup and return a warning for each failure.

    With cgroup v1, writing to `tasks` avoids waiting for a lock. It moves only the calling thread,
    which is the only thread here.
    """
    warnings = []
    for path in cgroup_paths:
        is_v1 = os.path.exists(f"{path}/tasks")  # noqa: PTH110
        members_file = f"{path}/tasks" if is_v1 else f"{path}/cgroup.procs"
        try:
            with open(members_file, "wb", buffering=0) as file:
                file.write(b"0")  # PID 0 stands for the writing process.
        except OSError as error:
            warnings.append(f"cannot join cgroup {path}: {error.strerror}")
    return warnings


def _apply_rlimits(request: StartRequest, cgroup_paths: Sequence[str]) -> list[str]:
    """Apply the requested resource limits, and return a warning for each that was reduced."""
    limits = request.limits
    warnings: list[str] = []
    # Restore the original limit, because select(2) supports only 1,024 descriptors.
    _, hard_nofile = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (ORIGINAL_NOFILE_LIMIT, hard_nofile))
    rlimits = [
        (name, kind, limits.get(name))
        for name, kind in (("nofile", resource.RLIMIT_NOFILE), ("core", resource.RLIMIT_CORE))
    ]
    # Importing pathlib costs memory.
    if not any(os.path.exists(f"{path}/pids.max") for path in cgroup_paths):  # noqa: PTH110
        # RLIMIT_NPROC counts all of the user's processes, so a small limit meant for one service
        # would prevent other processes from starting.
        max_processes = max(limits["pids"], SERVICE_PIDS_MAX) if "pids" in limits else None
        rlimits.append(("pids", resource.RLIMIT_NPROC, max_processes))
    for name, kind, amount in rlimits:
        if amount is None:
            continue
        try:
            resource.setrlimit(kind, (int(amount), int(amount)))
        except OSError, ValueError:
            _, hard = resource.getrlimit(kind)
            resource.setrlimit(kind, (hard, hard))
            warnings.append(f"{name} {int(amount)}: reduced to {hard}, the holder's hard limit")
    return warnings


def _mount_private_tmp(request: StartRequest) -> list[str]:
    """Mount the service's private directory over /tmp and /var/tmp, and return any warnings.

    The mounts are made in a new mount namespace.
    """
    if request.tmp is None:
        return []
    if any(
        f"{path}/".startswith(f"{hidden_dir}/")
        for path in (request.argv[0], request.cwd, request.log, request.tmp)
        for hidden_dir in TMP_DIRECTORIES
    ):
        return ["no private /tmp, only TMPDIR: the service's own files are in /tmp or /var/tmp"]
    try:
        _check_libc_result(LIBC.unshare(CLONE_NEWNS))
        _check_libc_result(LIBC.mount(b"none", b"/", None, MS_REC | MS_SLAVE, None))
        for tmp_dir in TMP_DIRECTORIES:
            if os.path.isdir(tmp_dir):  # noqa: PTH112
                _check_libc_result(
                    LIBC.mount(os.fsencode(request.tmp), tmp_dir.encode(), None, MS_BIND, None)
                )
    except OSError as error:
        return [f"no private /tmp, only TMPDIR: {error.strerror}"]
    return []


def _intercept_bind_calls(request: StartRequest, channel_fd: int | None) -> list[str]:
    """Install the bind() filter and send its descriptor to the holder. Return any warnings."""
    if channel_fd is None:
        return []
    try:
        if request.no_new_privs:
            _check_libc_result(LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
        with socket.socket(fileno=os.dup(channel_fd)) as connection:
            socket.send_fds(connection, [b"c"], [own_ports.install_bind_filter(LIBC)])
    except OSError as error:
        return [f"no zero-downtime updates: cannot intercept bind() calls: {error.strerror}"]
    return []


def _check_libc_result(result: int) -> None:
    """Raise OSError if a C library call returned a nonzero result."""
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _move_fd(target_fd: int, fd: int) -> None:
    if fd == target_fd:
        os.set_inheritable(fd, True)
        return
    os.dup2(fd, target_fd)
    if fd > 2:
        os.close(fd)
