"""Upgrade the holder in place with exec, so that the services remain its children.

The old version checks the new program, drains the log pipes, blocks signals and calls exec. The new
version reads the handover state, takes over the lock and the pipes, adopts the recorded processes
and unblocks signals.

Because the process stays the same, it keeps its PID, its children's exit statuses, its lock, its
systemd unit and its cgroup. Descriptors are passed as a mapping from names to numbers, and any that
are missing are reopened. All other state is loaded from the process records, as it is after a
crash.

An upgrade is refused before anything changes if the new version cannot start, cannot read the
records, or is too old. `main.py` decides when to upgrade.
"""

from __future__ import annotations

import json
import os
import select
import signal
import time
from collections.abc import Mapping, MutableMapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final, NoReturn

from steadlib.version import OLDEST_VERSION, is_too_old
from supervisor.holder.protocol import is_deadline

# The timeout for the new version's `--check`. An interpreter normally starts in 0.1 seconds.
HOLDER_CHECK_S: Final = 10.0
MODULE_ARGS = ("-P", "-m", "supervisor.holder.main")
# The environment variable that carries the handover state. Child processes never inherit it.
HANDOVER_VARIABLE = "STEAD_HOLDER_MEMO"
# These signals are blocked across exec, because they could terminate Python before it installs its
# handlers.
HANDLED_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD)
CHECK_OUTPUT_MAX = 4096
# Holders of other releases look for these two tokens in the output of `--check`. Never change them.
# A holder of Stead 0.5.0 needs this line to hand over a service that has two instances.
TWO_INSTANCES_FEATURE = "two copies"
HINT_PREFIX = "next:"  # This prefix starts the line that suggests a command after an error.


@dataclass(frozen=True, slots=True, kw_only=True)
class HandoverState:
    """The state that the holder passes to its next version across exec.

    `python` and `version` are the new holder's interpreter and version. `upgrade_count` is the
    number of upgrades that this process has gone through. deadlines.py describes `deadlines`.
    """

    python: str = ""
    version: str = ""
    upgrade_count: int = 0
    fds: Mapping[str, int] = field(default_factory=dict)
    deadlines: Mapping[str, float] = field(default_factory=dict)

    def to_json(self) -> str:
        """Serialize the state as JSON."""
        return json.dumps(
            {
                "python": self.python,
                "version": self.version,
                "turn": self.upgrade_count,
                "fds": dict(self.fds),
                "deadlines": dict(self.deadlines),
            }
        )


def parse_handover(text: str) -> HandoverState:
    """Parse the handover state without ever raising an exception.

    Invalid fields get their defaults, because the holder can recover that information in other
    ways.
    """
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return HandoverState()
    if not isinstance(value, dict):
        return HandoverState()
    python = value.get("python")
    version = value.get("version")
    # The serialized name of the upgrade count is "turn".
    turn = value.get("turn")
    fds = value.get("fds")
    named_fds = fds.items() if isinstance(fds, dict) else ()
    deadlines = value.get("deadlines")
    named_times = deadlines.items() if isinstance(deadlines, dict) else ()
    return HandoverState(
        python=python if isinstance(python, str) else "",
        version=version if isinstance(version, str) else "",
        upgrade_count=turn if type(turn) is int and turn >= 0 else 0,
        fds={name: fd for name, fd in named_fds if type(fd) is int and fd > 2},
        deadlines={name: at for name, at in named_times if is_deadline(at)},
    )


def read_handover(environ: MutableMapping[str, str]) -> HandoverState:
    """Remove the handover state from the environment and return it.

    Its descriptors are marked close-on-exec, and those that are not open are omitted.
    """
    handover = parse_handover(environ.pop(HANDOVER_VARIABLE, ""))
    open_fds = {}
    for name, fd in handover.fds.items():
        with suppress(OSError):
            os.set_inheritable(fd, False)
            open_fds[name] = fd
    return replace(handover, fds=open_fds)


def replace_interpreter(argv: Sequence[str], old: str, new: str) -> list[str]:
    """Return `argv` with its interpreter replaced by `new` if it is `old`."""
    return [new, *argv[1:]] if argv and argv[0] == old else list(argv)


def build_command(interpreter: str, state_dir: str, supervisor_argv: Sequence[str]) -> list[str]:
    """Build the holder's command line."""
    return [interpreter, *MODULE_ARGS, "--state", state_dir, "--supervisor", *supervisor_argv]


def check_successor(argv: Sequence[str], environ: Mapping[str, str]) -> tuple[str, str]:
    """Run a new holder with `--check` to test whether it can take over the running services.

    Return (version, "") on success and ("", reason) on failure. This blocks for up to
    HOLDER_CHECK_S seconds.
    """
    read_end, write_end = os.pipe()
    output = b""
    pid = 0
    try:
        actions = [(os.POSIX_SPAWN_DUP2, write_end, 1), (os.POSIX_SPAWN_DUP2, write_end, 2)]
        first_arg = 1 + len(MODULE_ARGS)
        pid = os.posix_spawn(
            argv[0],
            [*argv[:first_arg], "--check", *argv[first_arg:]],
            dict(environ),
            file_actions=actions,
            setsigmask=[],
            setsigdef=HANDLED_SIGNALS,
        )
        os.close(write_end)
        write_end = -1  # Tell the `finally` block that this end is closed.
        output, has_finished = _read_until_eof(read_end, time.monotonic() + HOLDER_CHECK_S)
    except OSError as error:
        return "", f"{argv[0]}: {error.strerror}"
    finally:
        os.close(read_end)
        if write_end >= 0:
            os.close(write_end)
    if not has_finished:
        # The child has not been reaped, so its PID cannot have been reused.
        os.kill(pid, signal.SIGKILL)
    _, status = os.waitpid(pid, 0)
    lines = output.decode(errors="replace").split("\n")
    if not has_finished:
        return "", f"{argv[0]} cannot take over: no response within {HOLDER_CHECK_S:g} s"
    if status != 0:
        return "", f"{argv[0]} cannot take over: {_find_last_error_line(lines)}"
    # The output is the version, followed by one line for each supported feature.
    version, *_ = lines
    if is_too_old(version):
        return "", f"{argv[0]} is Stead {version}; go back through {OLDEST_VERSION} instead"
    return version.strip(), ""


def _find_last_error_line(lines: Sequence[str]) -> str:
    error_lines = [
        line.strip() for line in lines if line.strip() and not line.strip().startswith(HINT_PREFIX)
    ]
    return error_lines[-1] if error_lines else "it failed without output"


def _read_until_eof(fd: int, deadline: float) -> tuple[bytes, bool]:
    """Read until EOF or the deadline. Return the output's tail and whether EOF was reached."""
    output = b""
    poll = select.poll()
    poll.register(fd, select.POLLIN)
    while poll.poll(max(0.0, deadline - time.monotonic()) * 1000):
        block = os.read(fd, CHECK_OUTPUT_MAX)
        if not block:
            return output, True
        output = (output + block)[-CHECK_OUTPUT_MAX:]
    return output, False


def exec_holder(
    argv: Sequence[str], environ: Mapping[str, str], handover: HandoverState
) -> NoReturn:
    """Exec the new holder. If that fails, restore the previous state and raise OSError."""
    for fd in handover.fds.values():
        os.set_inheritable(fd, True)
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, HANDLED_SIGNALS)
    try:
        # No shell is involved.
        os.execve(argv[0], list(argv), {**environ, HANDOVER_VARIABLE: handover.to_json()})  # noqa: S606
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        for fd in handover.fds.values():
            os.set_inheritable(fd, False)


def unblock_signals() -> None:
    """Unblock signals, which delivers any that arrived during the upgrade."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, HANDLED_SIGNALS)
