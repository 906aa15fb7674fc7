"""Receive readiness notifications from services.

A service either sends a `READY=1` datagram to its notify socket (see sd_notify(3)) or writes a
newline to a file descriptor (see "Service startup notifications" in the s6 documentation).

The receiving end is created first and is inherited by the service (see `spawn.py`), so the kernel
buffers notifications while no holder is running. The next holder reopens the same end if it is
permitted to access the process's descriptors, and creates a new one otherwise. During an upgrade,
the descriptor is passed across exec.

The ready message is not consumed until the readiness has been recorded on disk. After that, a pipe
is closed, but a socket is drained for as long as the process runs, as in systemd. This keeps later
messages from failing or blocking, such as STOPPING=1, WATCHDOG=1, or the BARRIER=1 that
`systemd-notify --ready` sends after READY=1.

A datagram is accepted only if the kernel's credentials show that the sender runs as the service's
user or root and is one of the service's processes. A sender that has already exited cannot be
identified, so its datagram is ignored.

Only READY=1 and any STATUS=TEXT before it are interpreted. Everything else is ignored, including
WATCHDOG=1, STOPPING=1 and MAINPID=. Attached descriptors are closed, which is what the sender of
BARRIER=1 waits for.

There are limits on the size of a datagram, the number of datagrams per batch, the frequency of
batches (see `process_table.py`) and the number of bytes read before the newline.
"""

from __future__ import annotations

import os
import select
import socket
import stat
import struct
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from steadlib.limits import KIB, UNIX_SOCKET_PATH_MAX
from steadlib.linux import procfs
from steadlib.linux.system_calls import LIBC, pidfd_getfd
from supervisor.holder.log_writer import PIPE_FLAGS

NOTIFY_DATAGRAM_MAX: Final = 4 * KIB  # The maximum size of a notification. Longer ones are ignored.
NOTIFY_BATCH: Final = 16  # The number of messages read per batch. By default, the kernel queues 10.
NOTIFY_STATUS_MAX: Final = 200  # The maximum number of STATUS= characters shown.
READY_BYTES: Final = 4 * KIB  # The number of bytes read from a readiness pipe at a time.
PEEK_FLAGS = socket.MSG_PEEK | socket.MSG_CMSG_CLOEXEC
SPLICE_F_NONBLOCK = 2
CREDENTIALS = struct.Struct("3i")  # struct ucred: PID, UID and GID.
# The number of columns in /proc/net/unix: Num, RefCount, Protocol, Flags, Type, St, Inode, Path.
PROC_NET_UNIX_COLUMNS = 8


@dataclass(frozen=True, slots=True)
class ReadinessReport:
    """The result of reading one batch of notifications.

    `foreign_pid` is the PID of a sender that does not belong to the service, if there was one.
    """

    ready: bool = False
    status: str = ""
    foreign_pid: int | None = None


def parse_notification(datagram: bytes) -> ReadinessReport:
    """Parse the NAME=VALUE lines of a notification.

    The last STATUS wins. It is shown to users, so it is reduced to one short, printable line.
    """
    ready = False
    status = ""
    for line in datagram.split(b"\n"):
        name, _, value = line.partition(b"=")
        if name == b"READY" and value == b"1":
            ready = True
        elif name == b"STATUS":
            # A character takes at most four bytes in UTF-8.
            text = value[: NOTIFY_STATUS_MAX * 4].decode(errors="replace")
            printable = "".join(char if char.isprintable() else " " for char in text)
            status = printable[:NOTIFY_STATUS_MAX].strip()
    return ReadinessReport(ready, status)


class NotifySocket:
    """The receiving end of a service's notify socket. `uid` is the UID of the service's user."""

    def __init__(self, connection: socket.socket, path: str, uid: int) -> None:
        self._connection, self._path, self._uid = connection, path, uid

    def fileno(self) -> int:
        return self._connection.fileno()

    def receive(self, belongs_to_service: Callable[[int], bool]) -> ReadinessReport:
        """Read pending notifications, stopping at READY=1 without consuming it.

        `belongs_to_service(pid)` must return whether a process belongs to the service.
        """
        status = ""
        foreign_pid = None
        for _ in range(NOTIFY_BATCH):
            try:
                data, ancillary, flags, _ = self._connection.recvmsg(
                    NOTIFY_DATAGRAM_MAX, socket.CMSG_SPACE(CREDENTIALS.size), PEEK_FLAGS
                )
            except OSError:  # The queue is empty.
                break
            pid, uid = parse_sender_credentials(ancillary)
            if uid not in (0, self._uid) or not belongs_to_service(pid):
                foreign_pid = pid
            elif not flags & socket.MSG_TRUNC:
                report = parse_notification(data)
                status = report.status or status
                if report.ready:
                    return ReadinessReport(ready=True, status=status, foreign_pid=foreign_pid)
            self._connection.recv(1)  # Discard the datagram, which has only been peeked at.
        return ReadinessReport(ready=False, status=status, foreign_pid=foreign_pid)

    def discard_pending(self) -> None:
        """Discard one batch of pending notifications."""
        with suppress(OSError):
            for _ in range(NOTIFY_BATCH):
                self._connection.recv(1)

    def close(self) -> None:
        """Shut down and remove the socket, even if the service still holds a descriptor for it."""
        with suppress(OSError):
            self._connection.shutdown(socket.SHUT_RD)
            # Drain the queue to unblock any waiting senders.
            while self._connection.recv(1, socket.MSG_DONTWAIT):
                pass
        self._connection.close()
        _remove(self._path)


def parse_sender_credentials(ancillary: list[tuple[int, int, bytes]]) -> tuple[int, int]:
    """Return the sender's PID and UID from the ancillary data, or (-1, -1) if absent."""
    for level, kind, data in ancillary:
        is_credentials = level == socket.SOL_SOCKET and kind == socket.SCM_CREDENTIALS
        if is_credentials and len(data) >= CREDENTIALS.size:
            pid, uid, _ = CREDENTIALS.unpack_from(data)
            return pid, uid
    return -1, -1


class ReadyPipe:
    """The read end of the pipe on which a service reports its readiness."""

    def __init__(self, path: str, pipe: int | None = None) -> None:
        """Use the descriptor `pipe` if given. Otherwise, open `path` or raise OSError."""
        self._path = path
        self._pipe = os.open(path, PIPE_FLAGS | os.O_NOFOLLOW) if pipe is None else pipe

    def fileno(self) -> int:
        return self._pipe

    def receive(self, _: Callable[[int], bool]) -> ReadinessReport:
        """Report readiness without consuming the newline. A pipe has no sender to check."""
        data = _peek(self._pipe)
        if b"\n" in data:
            return ReadinessReport(ready=True)
        with suppress(BlockingIOError):
            os.read(self._pipe, len(data))
        return ReadinessReport()

    def close(self) -> None:
        os.close(self._pipe)
        _remove(self._path)


def _peek(pipe: int) -> bytes:
    """Return up to READY_BYTES bytes from a pipe without consuming them."""
    # tee(2) copies the data to a temporary pipe and leaves the original in place.
    reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        count = LIBC.tee(pipe, writer, READY_BYTES, SPLICE_F_NONBLOCK)
        return os.read(reader, count) if count > 0 else b""
    finally:
        os.close(reader)
        os.close(writer)


ReadinessChannel = NotifySocket | ReadyPipe


def open_channel(
    socket_path: str | None, pipe_path: str | None, uid: int | None, gid: int | None
) -> ReadinessChannel | None:
    """Create the notify socket or readiness pipe for a process that is about to start.

    Return None if neither path is given. Raise OSError on failure.
    """
    if socket_path is not None:
        return create_notify_socket(socket_path, os.geteuid() if uid is None else uid, gid)
    if pipe_path is None:
        return None
    _remove(pipe_path)
    os.mkfifo(pipe_path, 0o600)
    return ReadyPipe(pipe_path)


def reopen_channel(
    socket_path: str | None,
    pipe_path: str | None,
    uid: int | None,
    pid: int,
    pidfd: int,
    *,
    inherited_fd: int | None = None,
) -> tuple[ReadinessChannel | None, str]:
    """Reopen the readiness channel of a process that a previous holder started.

    `inherited_fd` is the channel's descriptor if it was passed across exec. Return the channel and
    a warning, which may be empty. Raise OSError on failure.
    """
    if socket_path is None:
        if pipe_path is None:
            return None, ""
        return ReadyPipe(pipe_path, inherited_fd), ""
    owner = os.geteuid() if uid is None else uid
    fd = (
        _duplicate_inherited_socket(socket_path, pid, pidfd)
        if inherited_fd is None
        else inherited_fd
    )
    if fd is not None:
        connection = socket.socket(fileno=fd)
        if not _is_shut_down(connection):
            return NotifySocket(_configure_socket(connection), socket_path, owner), ""
        connection.close()
    warning = (
        "the notify socket was recreated; notifications sent while no holder was running are lost"
    )
    return create_notify_socket(socket_path, owner, gid=None), warning


def remove_channel_files(socket_path: str | None, pipe_path: str | None) -> None:
    """Remove the file of a readiness channel that is no longer used."""
    for path in (socket_path, pipe_path):
        if path is not None:
            _remove(path)


def create_notify_socket(path: str, uid: int, gid: int | None) -> NotifySocket:
    """Create a notify socket to which only the service's user and root can send.

    Raise OSError on failure.
    """
    if len(os.fsencode(path)) > UNIX_SOCKET_PATH_MAX:
        raise OSError(
            0,
            f"the socket path exceeds the limit of {UNIX_SOCKET_PATH_MAX} bytes; "
            "use a shorter STEAD_ROOT",
        )
    with suppress(FileNotFoundError):
        if stat.S_ISSOCK(os.lstat(path).st_mode):
            os.unlink(path)  # noqa: PTH108  Importing pathlib costs memory.
    connection = _configure_socket(
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
    )
    try:
        connection.bind(path)
        os.chmod(path, 0o600)  # noqa: PTH101
        if os.geteuid() == 0:
            os.chown(path, uid, -1 if gid is None else gid, follow_symlinks=False)
    except OSError:
        connection.close()
        raise
    return NotifySocket(connection, path, uid)


def _configure_socket(connection: socket.socket) -> socket.socket:
    connection.setblocking(False)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
    return connection


def _is_shut_down(connection: socket.socket) -> bool:
    """Return whether the socket has been shut down for reading.

    Older versions shut it down as soon as the service was ready.
    """
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))


def _duplicate_inherited_socket(path: str, pid: int, pidfd: int) -> int | None:
    """Duplicate the process's descriptor for the socket at `path`.

    Return None if the process has no such descriptor or permission is denied.
    """
    try:
        with open("/proc/self/net/unix", "rb") as file:
            lines = [
                line.split(None, PROC_NET_UNIX_COLUMNS - 1) for line in file.read().splitlines()
            ]
        # The last two columns are the inode and the path.
        inodes = {
            b"socket:[%s]" % columns[-2]
            for columns in lines
            if len(columns) == PROC_NET_UNIX_COLUMNS and columns[-1] == os.fsencode(path)
        }
        for target, fd in procfs.iter_sockets(pid):
            if os.fsencode(target) in inodes:
                return pidfd_getfd(pidfd, fd)
    except OSError:
        return None
    return None


def _remove(path: str) -> None:
    with suppress(OSError):
        os.unlink(path)  # noqa: PTH108
