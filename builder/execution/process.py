"""Run a build command in its own session and log its output.

The command gets an empty stdin, a umask of 022 and only the environment that the caller passes.
In a sandbox, it can see only what the sandbox exposes.

When the command exits, is interrupted or times out, its process group and any daemons that it
started are killed (see orphan_reaper.py). Output is written to the log immediately, up to a size
limit.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import select
import signal
import stat
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import Final

from builder.execution.orphan_reaper import reap_orphans, terminate_gracefully
from builder.execution.sandbox.devices import restore_devices
from builder.execution.sandbox.launch import Gate, Sandbox
from builder.execution.sandbox.meter import Meter
from builder.plan.private_content import without_credentials
from steadlib.errors import BuildError, SteadError
from steadlib.files import translate_os_errors
from steadlib.limits import MIB, STEP_DEADLINE_S, STEP_KILL_S
from steadlib.linux.child_process import (
    TICK_S,
    ExitStatus,
    LimitedSink,
    RequestChannel,
    Sink,
    copy_available,
    wait_for_child,
)
from steadlib.linux.program import kill_group

# The maximum size of a step's log. Further output is counted and discarded so that a runaway loop
# cannot fill the disk.
STEP_LOG_MAX: Final = 64 * MIB
# The number of log lines shown for a failed step. They fit on one screen together with the error
# message.
STEP_TAIL_LINES: Final = 20
TAIL_BYTES: Final = 64 * 1024  # How much of the end of a log is read to find those lines.
TAIL_LINE_LENGTH_MAX: Final = 500
LENGTH_MAX: Final = 50  # Tools cope with this length, which is usual on macOS.
LINKS_PARENT: Final = Path("/tmp")  # noqa: S108  The user's own TMPDIR can be just as long.


class Log:
    """A size-limited log file for a step.

    If output was discarded, the last line reports the number of bytes.
    """

    def __init__(self, path: Path, *, limit: int = STEP_LOG_MAX) -> None:
        self.path = path
        with translate_os_errors(path):
            self.output = LimitedSink(path.open("wb"), limit)

    def write(self, data: bytes) -> None:
        with translate_os_errors(self.path):
            self.output.write(data)

    def line(self, text: str) -> None:
        self.write(f"{without_credentials(text)}\n".encode())

    def close(self) -> None:
        with translate_os_errors(self.path):
            if self.output.dropped:
                self.output.file.write(
                    (
                        f"\n[log size limit reached: {self.output.dropped} more bytes were "
                        "dropped]\n"
                    ).encode()
                )
            self.output.file.close()


def tail(path: Path) -> list[str]:
    """Return a log's last lines, truncated and with unprintable characters replaced."""
    lines: deque[str] = deque(maxlen=STEP_TAIL_LINES)
    try:
        with path.open("rb") as stream:
            stream.seek(max(0, path.stat().st_size - TAIL_BYTES))
            for raw in stream.read().decode("utf-8", "replace").splitlines():
                printable = "".join(
                    char if char.isprintable() or char == "\t" else "�" for char in raw
                )
                lines.append(printable[:TAIL_LINE_LENGTH_MAX])
    except OSError:
        return []
    return [line for line in lines if line.strip()]


@reap_orphans()
def run(
    argv: Sequence[str],
    *,
    cwd: Path,
    environ: Mapping[str, str],
    log: Sink,
    tick: Callable[[], None] = lambda: None,
    deadline_s: float = STEP_DEADLINE_S,
    questions: RequestChannel | None = None,
    holding: Sequence[int] = (),
    sandbox: Sandbox | None = None,
    meter: Meter | None = None,
    has_own_tmpdir: bool = False,
) -> ExitStatus:
    """Run a command and wait for it to exit.

    `cwd` is the working directory as the command sees it. `tick` is called about twice a second.
    `questions` is a channel on which the command can send requests to this process. `holding` lists
    file descriptors, such as locks, that the command and its children inherit. `has_own_tmpdir`
    says that TMPDIR belongs to the build, so that its path may be shortened.

    Raise ExceededError if the command exceeds a limit that `meter` enforces.
    """
    if sandbox is None and not cwd.is_dir():
        raise BuildError(str(cwd), "no longer exists", next="check whether a step removes it")
    environ = shorten_tmpdir(environ) if has_own_tmpdir and sandbox is None else environ
    if os.uname().sysname != "Linux":
        return run_portably(argv, cwd=cwd, environ=environ, log=log, deadline_s=deadline_s)
    # The gate holds a sandboxed command back until its monitoring is set up.
    with open_gate(sandbox) as gate:
        inherited_fds = [*questions.inherited_fds, *holding] if questions else [*holding]
        if gate is None:
            child = start(argv, cwd, environ, inherited_fds)
        else:
            inherited_fds += gate.inherited_fds
            child = start(gate.command(argv, cwd), Path("/"), environ, inherited_fds)

        monitors = [monitor for monitor in (gate, meter) if monitor is not None]

        def check() -> None:
            tick()
            for monitor in monitors:
                monitor.check()

        def before_kill() -> None:
            # Shut down gracefully only after an interrupt or an error. Any other exception means
            # that the build is being restarted.
            if isinstance(sys.exception(), (KeyboardInterrupt, SteadError)):
                # Signal the process inside the sandbox. Bubblewrap itself would exit immediately
                # and kill everything in the sandbox.
                terminate_gracefully(
                    child.pid if gate is None or gate.pid is None else gate.pid, STEP_KILL_S
                )

        assert child.stdout is not None
        if gate is not None:
            gate.wait_ready()
        if meter is not None:
            meter.begin(child.pid)
        if gate is not None:
            gate.open()
        deadline = time.monotonic() + deadline_s
        exit_status = wait_for_child(
            child,
            {child.stdout: meter or log},
            deadline,
            grace_period_s=STEP_KILL_S,
            on_tick=check,
            requests=questions,
            before_kill=before_kill,
        )
        if gate is not None:
            gate.check()
        return exit_status


def run_portably(
    argv: Sequence[str], *, cwd: Path, environ: Mapping[str, str], log: Sink, deadline_s: float
) -> ExitStatus:
    """Run a command like `run`, but without the system calls that only Linux has."""
    deadline = time.monotonic() + deadline_s
    with start(argv, cwd, environ, ()) as child:
        assert child.stdout is not None
        fd = child.stdout.fileno()
        os.set_blocking(fd, False)
        try:
            while child.poll() is None and time.monotonic() < deadline:
                select.select([fd], [], [], TICK_S)
                if not copy_available(fd, log):
                    with suppress(subprocess.TimeoutExpired):
                        child.wait(TICK_S)
            copy_available(fd, log)
        finally:
            if is_running := child.poll() is None:
                kill_group(child)
        return ExitStatus(child.wait(), timed_out=is_running)


@contextmanager
def open_gate(sandbox: Sandbox | None) -> Iterator[Gate | None]:
    """Yield a Gate for the sandbox, or None if there is no sandbox."""
    if sandbox is None:
        yield None
        return
    gate = Gate(sandbox)
    try:
        with restore_devices():
            yield gate
    finally:
        gate.close()


def start(
    argv: Sequence[str], cwd: Path, environ: Mapping[str, str], inherited: Sequence[int]
) -> subprocess.Popen[bytes]:
    """Start a process in a new session."""
    try:
        return subprocess.Popen(
            list(argv),
            cwd=cwd,
            env=dict(environ),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            umask=0o022,
            pass_fds=tuple(inherited),
        )
    except OSError as error:
        raise BuildError(
            argv[0],
            f"cannot be run: {error.strerror}",
            next=f"install {Path(argv[0]).name} and build again",
        ) from error


@contextmanager
def interruptible() -> Iterator[None]:
    """Turn SIGTERM and SIGHUP into KeyboardInterrupt so that the same cleanup runs."""

    def interrupt(_number: int, _frame: FrameType | None) -> None:
        raise KeyboardInterrupt

    previous = {}
    try:
        for number in (signal.SIGTERM, signal.SIGHUP):
            # Outside the main thread, the caller is responsible for handling signals.
            with contextlib.suppress(ValueError):
                previous[number] = signal.signal(number, interrupt)
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


# --- Give a command outside the sandbox a TMPDIR in which it can create Unix sockets
#
# A socket's path has at most 107 bytes, and a build directory can take most of them.


def shorten_tmpdir(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return an environment whose TMPDIR is the same directory, by a short path if possible."""
    directory = Path(environ.get("TMPDIR", ""))
    if len(bytes(directory)) <= LENGTH_MAX or (link := _create_link(directory.parent)) is None:
        return environ
    return {**environ, "TMPDIR": str(link / directory.name)}


def _create_link(target: Path) -> Path | None:
    """Link to a directory. The link lasts as long as it, because a step may record its path."""
    links = LINKS_PARENT / f"stead-build-{os.geteuid()}"
    link = links / hashlib.sha256(bytes(target)).hexdigest()[:12]
    with suppress(OSError):
        links.mkdir(mode=0o711, exist_ok=True)
        status = links.lstat()
        is_protected = status.st_uid == os.geteuid() and not status.st_mode & 0o022
        if stat.S_ISDIR(status.st_mode) and is_protected:
            for other in links.iterdir():
                if not other.exists():  # Its build has finished.
                    other.unlink(missing_ok=True)
            with suppress(FileExistsError):
                link.symlink_to(target)
            return link
    return None
