"""Run a hook, a probe command or a notification program until it exits or times out.

The command runs as the service's user, with a clean environment and its own process group. The
group is killed on timeout. Background processes that the command leaves behind are not waited for
and may keep writing (see steadlib/linux/leftover_processes.py).

stdout and stderr share one pipe, which is read continuously so that it never fills up. Output
beyond the limit is counted and discarded. The tail of the output is kept for error messages.

The output is written with timestamps to `<svc>/logs/<hook>.log`, which is rotated by size and by
day like the service's own log. Habitat's log file names are symlinks to this file.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from steadlib.limits import COPY_CHUNK_SIZE, HOOK_LOG_KEEP, KIB, MIB
from steadlib.linux.account import Account
from steadlib.linux.leftover_processes import Program, may_keep_running
from steadlib.linux.system_calls import memfd_create
from supervisor.base import clock
from supervisor.holder.client.connection import Exited
from supervisor.holder.log_rotation import rotate
from supervisor.holder.log_writer import format_timestamp, get_spare_disk_space, prefix_lines
from supervisor.holder.protocol import CauseCode
from supervisor.model.template_rendering.hook_names import HOOK_NAMES
from supervisor.service.run.timeout import limit_running_time

# The maximum output logged per run, including timestamps. The rest is counted and discarded.
HOOK_OUTPUT_MAX: Final = 1 * MIB
# The maximum number of characters quoted from the last line. Together with the hook's name, this
# fits in FACT_REASON_MAX, the limit for a reason that is published to other hosts.
HOOK_LINE_MAX: Final = 240
HOOK_TAIL: Final = 2 * KIB  # The size of the output tail that is kept to explain a result.
# The size at which a hook's log is rotated, enough for two runs with maximum output.
HOOK_LOG_MAX: Final = 2 * MIB
# The maximum number of pipes still read for the background processes of finished hooks. Each needs
# two file descriptors.
LINGERING_PIPES_MAX: Final = 256
# How long to wait for remaining output after a hook exits while a child keeps the pipe open.
HOOK_LINGER_S: Final = 0.5
# These run frequently, so a successful run is logged only if it produces output.
FREQUENT_HOOKS = frozenset({"probe", "ready", "health-check", "drained"})


class HookOutcome(Struct, frozen=True, kw_only=True):
    """The result of a hook.

    `code` is None if the hook timed out, was killed by a signal or could not be started.
    """

    code: int | None
    reason: str  # For example, "exited with code 3: last line of output".
    seconds: float
    dropped_bytes: int = 0  # The number of output bytes beyond the limit.
    last_line: str = ""  # The last line of the output.
    output: str = ""  # The last HOOK_TAIL bytes of the output.
    out_of_memory: bool = False

    @property
    def ok(self) -> bool:
        return self.code == 0


async def run(
    argv: Sequence[str],
    *,
    name: str,
    account: Account,
    env: Mapping[str, str],
    cwd: Path,
    log: Path | None,
    timeout_s: float | None,
    redact: Callable[[str], str] = str,
    stdin: bytes = b"",
    new_session: bool = False,
) -> HookOutcome:
    """Run a command and return its outcome. A failing command raises no exception.

    On cancellation, kill the process group and wait for the command to exit.

    `redact` redacts secrets from the quoted output, but not from the log. `stdin` is the data for
    standard input. If `new_session` is true, the command gets its own session, so that its
    background processes survive the supervisor.
    """
    started_at = clock.now()
    session_options: dict[str, Any] = (
        {"start_new_session": True} if new_session else {"process_group": 0}
    )
    read_end, write_end = os.pipe2(os.O_CLOEXEC)
    output = _Output(read_end, log, name)
    try:
        stdin_fd = _open_stdin(stdin)
        try:
            process = await asyncio.create_subprocess_exec(
                *argv,
                stdin=stdin_fd,
                stdout=write_end,
                stderr=write_end,
                env=dict(env),
                cwd=cwd,
                umask=0o022,
                **(session_options | account.get_popen_arguments()),
            )
        except OSError as error:
            reason = f"cannot be started: {error.strerror or error}"
            output.write_note(reason)
            return HookOutcome(code=None, reason=reason, seconds=clock.now() - started_at)
        finally:
            os.close(write_end)
            os.close(stdin_fd)
        output.begin()
        code, timed_out = await _wait(process, timeout_s)
        # Read the remaining output, but do not wait for a background process to close the pipe.
        with suppress(TimeoutError):
            async with asyncio.timeout(HOOK_LINGER_S):
                await output.eof
        seconds = clock.now() - started_at
        reason = (
            f"timed out after {timeout_s:g} s and was killed" if timed_out else describe_exit(code)
        )
        output.write_exit_note(code, reason, seconds)
        return build_outcome(
            None if timed_out else code,
            reason,
            redact(output.tail.decode(errors="replace")),
            seconds,
            dropped=output.dropped_bytes,
        )
    finally:
        output.release()


def build_outcome(
    code: int | None, reason: str, output: str, seconds: float, *, dropped: int = 0
) -> HookOutcome:
    """Build the outcome of a finished hook.

    `code` is the return code from `subprocess`, or None after a timeout. `output` is the tail of
    the output. It must already be redacted, because a secret would not be recognized after a line
    is truncated.
    """
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    last_line = shorten_line(lines[-1]) if lines else ""
    # A hook can end with advice, as Stead's own errors do. The cause is then in the line before.
    quote = shorten_line("; ".join(lines[-2:])) if last_line.startswith("next: ") else last_line
    return HookOutcome(
        code=code if code is None or code >= 0 else None,
        reason=f"{reason}: {quote}" if code != 0 and quote else reason,
        seconds=seconds,
        dropped_bytes=dropped,
        last_line=last_line,
        output=output,
    )


def _open_stdin(data: bytes) -> int:
    """Return a file descriptor from which `data` can be read.

    Unlike a pipe, it needs no writer that could block.
    """
    if not data:
        return os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
    file = memfd_create("stead")
    with open(file, "wb", closefd=False) as writer:
        writer.write(data)
    os.lseek(file, 0, os.SEEK_SET)
    return file


async def _wait(process: asyncio.subprocess.Process, timeout_s: float | None) -> tuple[int, bool]:
    """Wait for the command, kill it on timeout or cancellation, and return (code, timed out)."""
    timed_out = False
    try:
        async with limit_running_time(timeout_s):
            await process.wait()
    except TimeoutError:
        timed_out = True
    finally:
        if not may_keep_running(Program.HOOK, exited_by_itself=process.returncode is not None):
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
    assert process.returncode is not None
    return process.returncode, timed_out


def describe_exit(code: int | None, signum: int | None = None, cause: str = "") -> str:
    """Describe how a process exited.

    Pass either a `subprocess` return code, which is negative for a signal, or the code and signal
    reported by the holder. `cause` is any further detail from the holder.
    """
    if cause:
        return f"{describe_exit(code, signum)}: {cause}"
    if signum is None and code is not None and code < 0:
        signum = -code
    if signum is not None:
        with suppress(ValueError):
            return f"was killed by {signal.Signals(signum).name}"
        return f"was killed by signal {signum}"
    return "exited with an unknown status" if code is None else f"exited with code {code}"


def describe_run_exit(event: Exited) -> str:
    """Describe the exit of a program that is allowed to leave background processes."""
    return describe_exit(
        event.code, event.signal, "" if event.was_caused_by(CauseCode.BACKGROUND) else event.cause
    )


class _Output:
    """A reader that copies a hook's output from its pipe to its log and keeps the tail."""

    # The readers of finished hooks. They stay open because a background process that writes to a
    # closed pipe is killed.
    lingering: Final = deque["_Output"]()

    def __init__(self, fd: int, log: Path | None, name: str) -> None:
        os.set_blocking(fd, False)
        self.fd, self.name = fd, name
        self._loop = asyncio.get_running_loop()
        self.eof = self._loop.create_future()
        self.log_fd = _open_log(log) if log is not None else None
        self.tail = b""
        self.written_bytes = 0  # The number of bytes logged, including timestamps.
        self.dropped_bytes = 0  # The number of bytes beyond the limit.
        self.column = 0  # The position in the current line, which is 0 at its start.
        self.is_full = False  # Whether the limit has been reached.
        self.is_reading = False

    def begin(self) -> None:
        self.is_reading = True
        self._loop.add_reader(self.fd, self._on_readable)

    def _on_readable(self) -> None:
        try:
            block = os.read(self.fd, COPY_CHUNK_SIZE)
        except BlockingIOError:
            return
        if not block:
            self._stop()
            if self in self.lingering:
                self.lingering.remove(self)
                self.close()
            return
        self.tail = (self.tail + block)[-HOOK_TAIL:]
        accepted = b"" if self.is_full else self._truncate_to_limit(block)
        self.dropped_bytes += len(block) - len(accepted)
        if accepted:
            self._append(accepted)

    def _truncate_to_limit(self, block: bytes) -> bytes:
        """Return the leading part of `block` that fits within the output limit.

        Timestamps count towards the limit, because with short lines they can take ten times as much
        space as the output itself.
        """
        accepted = block
        prefix = format_timestamp(clock.wall())
        while accepted:
            stamped, _ = prefix_lines(accepted, self.column, prefix)
            if self.written_bytes + len(stamped) <= HOOK_OUTPUT_MAX:
                break
            accepted = accepted[: len(accepted) // 2]
        self.is_full = len(accepted) < len(block)
        return accepted

    def _append(self, data: bytes) -> None:
        text, self.column = prefix_lines(data, self.column, format_timestamp(clock.wall()))
        self.written_bytes += len(text)
        if self.log_fd is not None and text:
            with suppress(OSError):  # A full disk must not stop the hook.
                if get_spare_disk_space(self.log_fd) >= len(text):
                    os.write(self.log_fd, text)

    def _stop(self) -> None:
        if self.is_reading:
            self._loop.remove_reader(self.fd)
            self.is_reading = False
        if not self.eof.done():
            self.eof.set_result(None)

    def write_note(self, text: str) -> None:
        """Write a note from the supervisor to the log, prefixed with "#" and the hook's name."""
        if self.log_fd is None:
            return
        self._append((b"\n" if self.column else b"") + f"# {self.name} {text}\n".encode())

    def write_exit_note(self, code: int, reason: str, seconds: float) -> None:
        """Log how the hook exited, unless a frequent hook has succeeded without output."""
        if code != 0 or self.tail or self.name not in FREQUENT_HOOKS:
            note = f"{reason}, {seconds:.2f} s"
            if self.dropped_bytes:
                note += f", {self.dropped_bytes} bytes of output dropped"
            self.write_note(note)

    def release(self) -> None:
        """Close the reader after the hook exits, unless the pipe is still in use.

        Output continues to be logged as long as a background process keeps the pipe open.
        """
        if not self.is_reading:
            self.close()
            return
        self.lingering.append(self)
        if len(self.lingering) > LINGERING_PIPES_MAX:
            self.lingering.popleft().close()

    def close(self) -> None:
        self._stop()
        os.close(self.fd)
        if self.log_fd is not None:
            os.close(self.log_fd)


def shorten_line(line: str) -> str:
    """Shorten a long line by cutting out its middle.

    Error messages tend to start with the location and end with the cause.
    """
    if len(line) <= HOOK_LINE_MAX:
        return line
    ellipsis = " … "
    start_length = HOOK_LINE_MAX // 2
    end_length = start_length - len(ellipsis)
    return line[:start_length] + ellipsis + line[-end_length:]


def append_note(path: Path, text: str) -> None:
    """Append a note from the supervisor to a log after the hook has exited."""
    with suppress(OSError):
        log = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CLOEXEC | os.O_NOFOLLOW)
        try:
            size = os.fstat(log).st_size
            separator = b"" if not size or os.pread(log, 1, size - 1) == b"\n" else b"\n"
            note, _ = prefix_lines(f"# {text}\n".encode(), 0, format_timestamp(clock.wall()))
            os.write(log, separator + note)
        finally:
            os.close(log)


def create_habitat_symlinks(log: Path) -> None:
    """Create `<hook>.stdout.log` and `<hook>.stderr.log` as symlinks to the combined log.

    Habitat uses these names, so existing scripts may read them.
    """
    if log.stem in HOOK_NAMES:
        for stream in ("stdout", "stderr"):
            path = log.with_name(f"{log.stem}.{stream}.log")
            with suppress(OSError):
                if not path.is_symlink():
                    path.unlink(missing_ok=True)  # Remove a file left by Habitat's supervisor.
                    path.symlink_to(log.name)


def _open_log(path: Path) -> int | None:
    """Open a log for appending, or return None if that fails.

    A log that is too large or from an earlier day is rotated first. The supervisor owns the
    directory, and a symlink in place of the file is not followed.
    """
    create_habitat_symlinks(path)
    with suppress(OSError):
        with suppress(FileNotFoundError):
            log_stat = path.lstat()
            if log_stat.st_size >= HOOK_LOG_MAX or _is_before_today(log_stat.st_mtime):
                # Keep less than the limit for all files, so that the new file has room to grow.
                rotate(str(path), HOOK_LOG_KEEP - HOOK_LOG_MAX - HOOK_OUTPUT_MAX)
        return os.open(
            path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o640
        )
    return None


def _is_before_today(unix_time: float) -> bool:
    return clock.format_date(unix_time) < clock.format_date(clock.wall())
