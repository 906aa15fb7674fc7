"""Wait for a build step or install hook that leads its own process group.

The child's output is copied as it arrives. If the deadline passes or the caller is interrupted, the
whole group is killed. leftover_processes.py decides what happens to the remaining processes when
the child exits by itself. This module does not wait for other processes that keep a pipe open.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess
import time
from collections.abc import Callable, Mapping
from typing import IO, Protocol

from msgspec import Struct

from steadlib.limits import COPY_CHUNK_SIZE, STEP_DEADLINE_S
from steadlib.linux.leftover_processes import Program, may_keep_running
from steadlib.linux.program import kill_group
from steadlib.linux.system_calls import pidfd_open

TICK_S = 0.5


class ExitStatus(Struct, frozen=True):
    """The outcome of a command. `code` is its exit code, or the negated signal number."""

    code: int
    timed_out: bool = False

    @property
    def description(self) -> str:
        if self.timed_out:
            return f"was killed after {STEP_DEADLINE_S / 3600:g} hours"
        if self.code < 0:
            return f"was killed by {signal.Signals(-self.code).name}"
        return f"exited with code {self.code}"


class Sink(Protocol):
    """A destination for a command's output."""

    def write(self, data: bytes, /) -> object: ...


class RequestChannel(Protocol):
    """A channel for requests from a running command.

    The command writes a request and waits. `respond` reads the request from `fd` and responds.
    """

    @property
    def fd(self) -> int: ...

    @property
    def inherited_fds(self) -> tuple[int, ...]:
        """The descriptors that the command inherits."""

    def respond(self) -> None: ...


class LimitedSink:
    """A sink that writes up to `limit` bytes to a file and counts the dropped bytes."""

    def __init__(self, file: IO[bytes], limit: int) -> None:
        self.file = file
        self.remaining = limit
        self.dropped = 0

    def write(self, data: bytes) -> None:
        accepted = data[: self.remaining]
        self.remaining -= len(accepted)
        self.dropped += len(data) - len(accepted)
        self.file.write(accepted)
        self.file.flush()


def wait_for_child(
    child: subprocess.Popen[bytes],
    outputs: Mapping[IO[bytes], Sink],
    deadline: float,
    *,
    grace_period_s: float,
    on_tick: Callable[[], None] = lambda: None,
    requests: RequestChannel | None = None,
    before_kill: Callable[[], None] = lambda: None,
    program_kind: Program = Program.STEP,
) -> ExitStatus:
    """Copy a child's output until it exits, and return the outcome.

    `outputs` maps each of the child's pipes to its destination. At `deadline`, which is a monotonic
    time, the child receives SIGTERM, followed by SIGKILL after `grace_period_s` seconds. `on_tick`
    is called about twice a second. `before_kill` is called if the caller is interrupted.
    `program_kind` says whether the child is a build step or a hook, which determines whether the
    processes that it leaves behind are killed.
    """
    sinks = {pipe.fileno(): sink for pipe, sink in outputs.items()}
    pidfd = pidfd_open(child.pid)
    try:
        poll = select.poll()
        request_fds = [requests.fd] if requests else []
        for fd in (pidfd, *sinks, *request_fds):
            poll.register(fd, select.POLLIN)
        for fd in sinks:
            os.set_blocking(fd, False)
        while True:
            timeout_s = max(0.0, min(TICK_S, deadline - time.monotonic()))
            ready = dict(poll.poll(timeout_s * 1000))
            on_tick()
            has_exited = pidfd in ready
            if has_exited:
                # Do not reap the child yet, so that its group ID stays valid for the kill.
                os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
                kill_leftovers(child, program_kind)
            has_request = requests is not None and requests.fd in ready
            # Copy all pending output before responding to a request.
            for fd, sink in sinks.items():
                needs_copy = fd in ready or has_exited or has_request
                is_at_eof = needs_copy and not copy_available(fd, sink)
                if is_at_eof and fd in ready:
                    poll.unregister(fd)
            if has_exited:
                return ExitStatus(child.wait())
            if requests is not None and has_request:
                requests.respond()
            if time.monotonic() > deadline:
                terminate_group(child, grace_period_s)
                return ExitStatus(child.wait(), timed_out=True)
    finally:
        os.close(pidfd)
        # The child is still running only after an exception. `before_kill` uses up part of the
        # time until SIGKILL.
        cleanup_start = time.monotonic()
        if child.returncode is None:
            before_kill()
        terminate_group(child, max(0.0, cleanup_start + grace_period_s - time.monotonic()))
        for pipe in outputs:
            pipe.close()


def kill_leftovers(child: subprocess.Popen[bytes], program_kind: Program) -> None:
    """Kill the processes that an exited child left behind, unless they may keep running."""
    if not may_keep_running(program_kind, exited_by_itself=True):
        kill_group(child)


def copy_available(fd: int, sink: Sink) -> bool:
    """Copy the data that is available now, and return False at end of file."""
    for _ in range(256):  # Limit the number of reads so that the caller can check the deadline.
        try:
            data = os.read(fd, COPY_CHUNK_SIZE)
        except BlockingIOError:
            return True
        if not data:
            return False
        sink.write(data)
    return True


def terminate_group(child: subprocess.Popen[bytes], grace_period_s: float) -> None:
    """Send SIGTERM and then SIGKILL to a child's group, unless the child was reaped."""
    if child.returncode is not None:
        return
    with contextlib.suppress(ProcessLookupError):
        os.killpg(child.pid, signal.SIGTERM)
    pidfd = pidfd_open(child.pid)
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    try:
        # Wait without reaping, so that the group ID stays valid until the group is killed.
        poll.poll(grace_period_s * 1000)
    finally:
        os.close(pidfd)
        kill_group(child)
        child.wait()
