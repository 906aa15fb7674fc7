"""Read the identity, children and environment of processes from /proc.

PIDs are reused, so a process is identified by its boot ID, PID and start time together. Before a
process is signalled, it is pinned with a pidfd and checked again. Each start of a service has a
*start ID*, which all of its processes inherit in an environment variable.

See proc(5) for the fields of /proc/PID/stat.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass

from steadlib.linux.system_calls import pidfd_open, pidfd_send_signal

START_ID_VARIABLE = "STEAD_START_ID"
# Since Linux 6.9, this flag signals the group of the pidfd's process, even after its PID has been
# freed.
PIDFD_SIGNAL_PROCESS_GROUP = 4
# How long to wait for an exec or an exit to finish. It is short because callers block meanwhile.
EXEC_WAIT_S = 0.1


@dataclass(frozen=True, slots=True)
class Stat:
    """Selected fields of /proc/PID/stat.

    `start_time` (field 22) is in clock ticks since boot.
    """

    pid: int
    state: str
    ppid: int
    pgrp: int
    session: int
    start_time: int

    @property
    def is_dead(self) -> bool:
        return self.state in "ZXx"  # Z is a zombie, and X and x are dead processes.


def parse_stat(line: bytes) -> Stat:
    """Parse a line of /proc/PID/stat, or raise ValueError.

    The parenthesized command name may itself contain parentheses and spaces.
    """
    head, bracket, tail = line.rpartition(b")")
    fields = tail.split()  # These start at field 3, the state, so field 22 has the index 19.
    if not bracket or len(fields) < 20 or len(fields[0]) != 1:
        raise ValueError("not a line of /proc/PID/stat")
    return Stat(
        pid=int(head.partition(b" ")[0]),
        state=chr(fields[0][0]),
        ppid=int(fields[1]),
        pgrp=int(fields[2]),
        session=int(fields[3]),
        start_time=int(fields[19]),
    )


def read_stat(pid: int) -> Stat | None:
    """Return the status of a process, or None if it does not exist."""
    data = read_proc_file(f"/proc/{pid}/stat")
    return parse_stat(data) if data else None


def is_alive(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    status = read_stat(pid)
    return status is not None and not status.is_dead


def is_habitat(pid: str) -> bool:
    """Return whether the process is Habitat's launcher or supervisor."""
    return pid.isdecimal() and read_proc_file(f"/proc/{pid}/comm").startswith(b"hab-")


def read_boot_id() -> str:
    return read_proc_file("/proc/sys/kernel/random/boot_id").decode().strip()


def iter_pids() -> Iterator[int]:
    # avoid importing pathlib
    return (int(name) for name in os.listdir("/proc") if name.isdecimal())  # noqa: PTH208


def list_own_children() -> list[int]:
    """Return the PIDs of this process's children, including zombies."""
    own_pid = os.getpid()
    data = read_proc_file(f"/proc/{own_pid}/task/{own_pid}/children")
    if data:
        return [int(pid) for pid in data.split()]
    # Either there are no children, or the kernel lacks CONFIG_PROC_CHILDREN.
    return [pid for pid in iter_pids() if (status := read_stat(pid)) and status.ppid == own_pid]


def can_list_children() -> bool:
    """Return whether the kernel lists children directly (CONFIG_PROC_CHILDREN)."""
    # avoid importing pathlib
    return os.path.exists(f"/proc/self/task/{os.getpid()}/children")  # noqa: PTH110


def list_children(pid: int) -> list[int]:
    """Return the PIDs of a process's children, including zombies.

    The list is empty if the kernel lacks CONFIG_PROC_CHILDREN.
    """
    try:
        threads = os.listdir(f"/proc/{pid}/task")  # noqa: PTH208  avoid importing pathlib
    except OSError:
        return []
    return [
        int(child)
        for thread in threads
        for child in read_proc_file(f"/proc/{pid}/task/{thread}/children").split()
    ]


def reap_orphans(tracked_pids: set[int]) -> None:
    """Reap adopted orphans. Skip `tracked_pids`, whose exit status is still needed."""
    for pid in list_own_children():
        if pid not in tracked_pids:
            try:
                os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG)
            except ChildProcessError:
                continue


def find_live_processes(predicate: Callable[[Stat], bool]) -> list[int]:
    """Return the PIDs of the other live processes for which `predicate` is true."""
    pids: list[int] = []
    for pid in iter_pids():
        if pid == os.getpid():
            continue
        status = read_stat(pid)
        if status and not status.is_dead and predicate(status):
            pids.append(pid)
    return pids


def has_start_id(pid: int, start_id: str) -> bool:
    """Return whether a process descends from the service start with this ID."""
    return start_id in parse_start_ids(read_environment(pid))


def read_environment(pid: int) -> bytes:
    """Return the initial environment of a process.

    The result is empty for a kernel thread, or if permission is denied. The kernel also reports an
    empty environment during an exec or an exit, so this function waits briefly for those to finish.
    """
    path = f"/proc/{pid}/environ"
    deadline = time.monotonic() + EXEC_WAIT_S
    previous_address = 0
    while not (environment := read_proc_file(path)) and time.monotonic() < deadline:
        address = _read_code_address(pid)
        if address is None or address == previous_address != 0:
            break  # No exec explains the empty result.
        previous_address = address
        if not address:
            time.sleep(0.001)
    return environment


def _read_code_address(pid: int) -> int | None:
    """Return `startcode` (field 26), or None for a kernel thread or a process that has exited.

    It is 0 while the process has no program loaded, and 1 if permission is denied.
    """
    line = read_proc_file(f"/proc/{pid}/stat")
    if not line or (status := parse_stat(line)).is_dead or not status.session:
        return None
    return int(line.rpartition(b")")[2].split()[23])


def parse_start_ids(environment: bytes) -> list[str]:
    """Return the start IDs in an environment. There is one unless a program added more."""
    prefix = f"{START_ID_VARIABLE}=".encode()
    return [
        entry[len(prefix) :].decode(errors="replace")
        for entry in environment.split(b"\0")
        if entry.startswith(prefix)
    ]


def send_signal(pid: int, signum: int, predicate: Callable[[Stat], bool]) -> bool:
    """Signal a process if it still satisfies `predicate`, and return whether it was sent.

    The process is pinned with a pidfd before the check, so that PID reuse cannot redirect the
    signal.
    """
    try:
        pidfd = pidfd_open(pid)
    except OSError:
        return False
    try:
        status = read_stat(pid)
        if status is None or status.is_dead or not predicate(status):
            return False
        pidfd_send_signal(pidfd, signum)
    except OSError:
        return False
    finally:
        os.close(pidfd)
    return True


def iter_sockets(pid: int) -> Iterator[tuple[str, int]]:
    """Yield `socket:[INODE]` and the file descriptor for each socket of a process.

    Raise OSError if the process has exited or permission is denied.
    """
    for name in os.listdir(f"/proc/{pid}/fd"):  # noqa: PTH208  avoid importing pathlib
        with suppress(OSError):  # The descriptor may have been closed since it was listed.
            target = os.readlink(f"/proc/{pid}/fd/{name}")  # noqa: PTH115  avoid importing pathlib
            if target.startswith("socket:"):
                yield target, int(name)


def read_proc_file(path: str) -> bytes:
    """Read a file in /proc. Return b"" if the process is gone or permission is denied."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.readall()
    except OSError:
        return b""
