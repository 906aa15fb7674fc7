"""Add the pidfd functions that the first releases need to a Python that lacks them.

Python builds for old systems, such as those from conda-forge, have none. This file is copied into
a release's source as `sitecustomize.py`, so it cannot import the current code.
"""

import ctypes
import os
import signal

LIBC = ctypes.CDLL(None, use_errno=True)
SYS_PIDFD_SEND_SIGNAL = 424
SYS_PIDFD_OPEN = 434


def call_kernel(*arguments):
    result = LIBC.syscall(*arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def pidfd_open(pid, flags=0):
    return call_kernel(SYS_PIDFD_OPEN, pid, flags)


def pidfd_send_signal(pidfd, signum, siginfo=None, flags=0):
    call_kernel(SYS_PIDFD_SEND_SIGNAL, pidfd, signum, siginfo, flags)


if not hasattr(os, "pidfd_open"):
    os.pidfd_open = pidfd_open
    os.P_PIDFD = 3
    signal.pidfd_send_signal = pidfd_send_signal
