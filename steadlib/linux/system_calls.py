"""Wrappers for system calls that Python does not expose.

Python builds for old systems, such as those from conda-forge, also lack pidfd_open(2),
pidfd_send_signal(2) and memfd_create(2). The wrappers then use the C library.
"""

from __future__ import annotations

import ctypes
import os
import signal
import time

LIBC = ctypes.CDLL(None, use_errno=True)

# These numbers are the same on every architecture.
SYS_PIDFD_SEND_SIGNAL = 424
SYS_PIDFD_OPEN = 434
SYS_PIDFD_GETFD = 438
MFD_CLOEXEC = 1
TFD_TIMER_ABSTIME = 1
TIMER_MARGIN_NS = 1000
TIME_ERROR = 5  # adjtimex(2) returns this state if the clock is not synchronized.


def pidfd_open(pid: int) -> int:
    """Return a close-on-exec pidfd for a process, or raise ProcessLookupError."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return call_libc("syscall", SYS_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signum: int, flags: int = 0) -> None:
    """Signal a process through its pidfd. Raise ProcessLookupError if it has exited."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, signum, None, flags)
    else:
        call_libc("syscall", SYS_PIDFD_SEND_SIGNAL, pidfd, signum, 0, flags)


def pidfd_getfd(pidfd: int, fd: int) -> int:
    """Duplicate a file descriptor of another process, or raise OSError."""
    return call_libc("syscall", SYS_PIDFD_GETFD, pidfd, fd, 0)


def memfd_create(name: str) -> int:
    """Create an in-memory file, and return its close-on-exec descriptor."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return call_libc("memfd_create", name.encode(), MFD_CLOEXEC)


def create_boot_timer() -> int:
    """Return a non-blocking, close-on-exec timer descriptor on CLOCK_BOOTTIME."""
    return call_libc("timerfd_create", time.CLOCK_BOOTTIME, os.O_NONBLOCK | os.O_CLOEXEC)


def set_timer(fd: int, expires_at: float) -> None:
    """Make a timer descriptor readable at a time on its clock, or never if that is 0."""
    # The margin keeps the timer from expiring just before `expires_at` through rounding.
    total_ns = int(expires_at * 1e9) + TIMER_MARGIN_NS if expires_at else 0
    setting = (ctypes.c_long * 4)(0, 0, *divmod(total_ns, 10**9))  # A `struct itimerspec`.
    call_libc("timerfd_settime", fd, TFD_TIMER_ABSTIME, bytes(setting), 0)


def is_clock_synchronized() -> bool | None:
    """Return whether the clock is synchronized, or None if adjtimex(2) is unavailable."""
    timex = ctypes.create_string_buffer(512)  # With `modes` 0, the call changes nothing.
    state = LIBC.adjtimex(timex) if hasattr(LIBC, "adjtimex") else -1
    return None if state < 0 else state != TIME_ERROR


def call_libc(function: str, *arguments: int | bytes) -> int:
    """Call a C library function, and raise OSError if it returns -1."""
    c_arguments = (
        ctypes.c_long(argument) if isinstance(argument, int) else argument for argument in arguments
    )
    result: int = getattr(LIBC, function)(*c_arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
