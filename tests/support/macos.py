"""Run `stead` in a Python that simulates macOS: `python -m tests.support.macos ARGUMENTS`.

The simulation removes the Linux-only names from the standard library and the C library, and hides
/proc. The single argument `--import-all` imports the module of every command instead of running
one, and `-m MODULE` runs a module. The processes that build the host bundle are simulated too.

Other programs, such as the shell, Go and the Python that runs pip, are still those for Linux, and
the file system still distinguishes case.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import resource
import runpy
import select
import selectors
import shutil
import socket
import subprocess
import sys
import sysconfig
import tempfile
import time
import urllib.request  # noqa: F401  on macOS it would import a compiled module that Linux lacks
from typing import Any

import stead
from steadlib.linux.system_calls import LIBC

LINUX_ONLY = {
    errno: "EUCLEAN",
    fcntl: "F_GETPIPE_SZ F_OFD_SETLK F_SETPIPE_SZ",
    os: (
        "O_PATH O_TMPFILE copy_file_range eventfd fdatasync getxattr listxattr memfd_create "
        "pidfd_open pipe2 posix_fadvise posix_fallocate sched_getaffinity sched_setaffinity "
        "setxattr splice waitid ST_NOEXEC"
    ),
    resource: "prlimit",
    select: "EPOLLIN EPOLLOUT POLLRDHUP epoll",
    socket: (
        "AF_NETLINK MSG_CMSG_CLOEXEC SOCK_CLOEXEC SOCK_NONBLOCK SO_PASSCRED SO_PEERCRED "
        "TCP_KEEPIDLE TCP_USER_TIMEOUT"
    ),
    time: "CLOCK_BOOTTIME",
}
LINUX_FUNCTIONS = ("adjtimex", "mallopt", "prctl", "renameat2", "syncfs", "syscall")


class MacLibrary(ctypes.CDLL):
    def __getattr__(self, name: str) -> Any:
        if name in LINUX_FUNCTIONS:
            raise AttributeError(name)
        return super().__getattr__(name)


class MacProcess(subprocess.Popen):
    def __init__(self, args: Any, *arguments: Any, **options: Any) -> None:
        match args:
            case [sys.executable, "-P", "-m", module, *rest] if module.startswith("stead.bundle."):
                args = [sys.executable, "-P", __file__, "-m", module, *rest]
        super().__init__(args, *arguments, **options)


def hide_proc(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "open" and str(arguments[0]).startswith("/proc/"):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


def pretend_to_be_macos() -> None:
    for module, names in LINUX_ONLY.items():
        for name in names.split():
            vars(module).pop(name, None)
    os.process_cpu_count = os.cpu_count
    socket.TCP_KEEPALIVE = 4  # the number of TCP_KEEPIDLE, so that this kernel accepts it
    selectors.DefaultSelector = selectors.PollSelector
    # These modules detected the features of Linux when they were imported.
    vars(tempfile)["_O_TMPFILE_WORKS"] = False
    vars(shutil)["_copyxattr"] = lambda *_, **_options: None
    system = os.uname_result(("Darwin", "laptop", "24.0.0", "", "arm64"))
    os.uname = lambda: system
    sysconfig.get_config_vars()  # This caches a module whose name contains the real platform.
    LIBC.__class__ = MacLibrary
    subprocess.Popen = MacProcess
    os.confstr = lambda _name: None
    sys.platform = "darwin"
    sys.addaudithook(hide_proc)


if __name__ == "__main__":
    pretend_to_be_macos()
    if sys.argv[1:] == ["--import-all"]:
        for verb in stead.VERBS:
            stead.load(verb)
    elif sys.argv[1:2] == ["-m"]:
        del sys.argv[:2]
        runpy.run_module(sys.argv[0], run_name="__main__")
    else:
        stead.main()
