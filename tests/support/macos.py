"""Run `stead` in a Python that simulates macOS: `python -m tests.support.macos ARGUMENTS`.

The simulation removes the Linux-only names from the standard library and hides /proc. The single
argument `--import-all` imports the module of every command instead of running one.
"""

from __future__ import annotations

import errno
import fcntl
import os
import resource
import select
import selectors
import shutil
import socket
import sys
import sysconfig
import tempfile
import time
import urllib.request  # noqa: F401  on macOS it would import a compiled module that Linux lacks
from typing import Any

import stead

LINUX_ONLY = {
    errno: "EUCLEAN",
    fcntl: "F_GETPIPE_SZ F_SETPIPE_SZ",
    os: (
        "O_PATH O_TMPFILE copy_file_range eventfd fdatasync getxattr listxattr memfd_create "
        "pidfd_open pipe2 posix_fadvise posix_fallocate sched_getaffinity sched_setaffinity "
        "setxattr splice waitid"
    ),
    resource: "prlimit",
    select: "EPOLLIN EPOLLOUT POLLRDHUP epoll",
    socket: (
        "AF_NETLINK MSG_CMSG_CLOEXEC SOCK_CLOEXEC SOCK_NONBLOCK SO_PASSCRED SO_PEERCRED "
        "TCP_KEEPIDLE TCP_USER_TIMEOUT"
    ),
    time: "CLOCK_BOOTTIME",
}


def hide_proc(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "open" and str(arguments[0]).startswith("/proc/"):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


def pretend_to_be_macos() -> None:
    for module, names in LINUX_ONLY.items():
        for name in names.split():
            vars(module).pop(name, None)
    socket.TCP_KEEPALIVE = 4  # the number of TCP_KEEPIDLE, so that this kernel accepts it
    selectors.DefaultSelector = selectors.PollSelector
    # These modules detected the features of Linux when they were imported.
    vars(tempfile)["_O_TMPFILE_WORKS"] = False
    vars(shutil)["_copyxattr"] = lambda *_, **_options: None
    system = os.uname_result(("Darwin", "laptop", "24.0.0", "", "arm64"))
    os.uname = lambda: system
    sysconfig.get_config_vars()  # This caches a module whose name contains the real platform.
    sys.platform = "darwin"
    sys.addaudithook(hide_proc)


if __name__ == "__main__":
    pretend_to_be_macos()
    if sys.argv[1:] == ["--import-all"]:
        for verb in stead.VERBS:
            stead.load(verb)
    else:
        stead.main()
