"""Tests for the channels on which services report readiness: sd_notify sockets and s6-style pipes.

The holder, the parent process of all services, reads these channels.
"""

from __future__ import annotations

import array
import os
import socket
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.linux.system_calls import pidfd_open
from supervisor.holder import readiness
from supervisor.holder.readiness import (
    NOTIFY_BATCH,
    NOTIFY_DATAGRAM_MAX,
    NOTIFY_STATUS_MAX,
    NotifySocket,
    ReadinessReport,
    ReadyPipe,
    create_notify_socket,
    open_channel,
    parse_notification,
    reopen_channel,
)


def is_own_pid(pid: int) -> bool:
    return pid == os.getpid()


@pytest.fixture
def channel_and_sender(tmp_path: Path) -> Iterator[tuple[NotifySocket, Callable[..., None]]]:
    """Provide a notify socket and a function that sends to it."""
    channel = create_notify_socket(str(tmp_path / "n"), os.geteuid(), gid=None)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
        client.setblocking(False)

        def send(data: bytes, *ancillary: object) -> None:
            client.sendmsg([data], list(ancillary), 0, str(tmp_path / "n"))  # type: ignore[arg-type]

        yield channel, send
    channel.close()


def fill(connected: socket.socket) -> None:
    try:
        for _ in range(100_000):
            connected.send(b"WATCHDOG=1")
    except BlockingIOError:
        return
    raise AssertionError("the socket queue never filled")


@pytest.mark.parametrize(
    ("datagram", "report"),
    [
        (b"READY=1", ReadinessReport(ready=True)),
        (b"STATUS=loading\nREADY=1\nMAINPID=7\n", ReadinessReport(ready=True, status="loading")),
        (b"READY=0\nREADY=11\nREADY\n READY=1\nready=1", ReadinessReport()),
        (b"STOPPING=1\nWATCHDOG=1\nBARRIER=1\nRELOADING=1", ReadinessReport()),
        (
            b"STATUS=first\nSTATUS=  \x1b[31mred\x07 \xff\xc3\xa9",
            ReadinessReport(ready=False, status="[31mred  \ufffd\xe9"),
        ),
        (b"STATUS=" + b"x" * 4000, ReadinessReport(ready=False, status="x" * NOTIFY_STATUS_MAX)),
        (b"", ReadinessReport()),
    ],
)
def test_only_ready_and_status_fields_are_parsed(datagram: bytes, report: ReadinessReport) -> None:
    """The status is shown on terminals, so it is reduced to one short, printable line."""
    assert parse_notification(datagram) == report


@given(st.binary(max_size=300))
def test_arbitrary_bytes_parse_without_error(datagram: bytes) -> None:
    report = parse_notification(datagram)
    assert report.ready == (b"READY=1" in datagram.split(b"\n"))
    assert len(report.status) <= NOTIFY_STATUS_MAX
    assert report.status == "" or report.status.isprintable()


def test_ready_message_stays_queued_after_it_is_received(
    channel_and_sender: tuple[NotifySocket, Callable[..., None]],
) -> None:
    """If the holder dies before saving the ready state, its successor can still read the
    message.
    """
    channel, send = channel_and_sender
    send(b"STATUS=loading")
    send(b"READY=1")
    assert channel.receive(is_own_pid) == ReadinessReport(ready=True, status="loading")
    assert channel.receive(is_own_pid) == ReadinessReport(ready=True)


def test_sending_to_a_closed_channel_fails_instead_of_blocking(tmp_path: Path) -> None:
    """A service may keep sending WATCHDOG=1 while its own copy of the receiving socket stays
    open.
    """
    path = str(tmp_path / "n")
    channel = create_notify_socket(path, os.geteuid(), gid=None)
    inherited = socket.socket(fileno=os.dup(channel.fileno()))  # the service's copy
    with (
        inherited,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as connected,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as late,
    ):
        connected.setblocking(False)
        connected.connect(path)
        fill(connected)  # A blocking sender would hang here.
        channel.close()
        with pytest.raises(BrokenPipeError):
            connected.send(b"WATCHDOG=1")
        with pytest.raises(FileNotFoundError):
            late.sendto(b"WATCHDOG=1", path)


def test_message_from_another_process_or_user_is_ignored(
    channel_and_sender: tuple[NotifySocket, Callable[..., None]],
) -> None:
    channel, send = channel_and_sender
    send(b"STATUS=hacked\nREADY=1")
    # The callback decides whether the sender's PID belongs to the service.
    assert channel.receive(lambda _: False) == ReadinessReport(foreign_pid=os.getpid())
    send(b"READY=1")
    # Pretend that the service runs as another user.
    channel._uid = 12345
    assert channel.receive(is_own_pid) == (
        ReadinessReport(ready=True)
        if os.geteuid() == 0
        else ReadinessReport(foreign_pid=os.getpid())
    ), "root is always accepted"


def test_message_from_an_exited_sender_is_ignored(
    channel_and_sender: tuple[NotifySocket, Callable[..., None]], tmp_path: Path
) -> None:
    """The PID of an exited process cannot be attributed to a service."""
    channel, _ = channel_and_sender
    program = (
        "import socket, sys; socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b'READY=1', "
        "sys.argv[1])"
    )
    subprocess.run([sys.executable, "-c", program, str(tmp_path / "n")], check=True)
    report = channel.receive(lambda pid: Path(f"/proc/{pid}").exists())
    assert not report.ready
    assert report.foreign_pid not in (None, os.getpid())


def test_batch_size_is_bounded_and_oversized_datagram_is_ignored(
    channel_and_sender: tuple[NotifySocket, Callable[..., None]],
) -> None:
    channel, send = channel_and_sender
    send(b"READY=1\n" + b"x" * NOTIFY_DATAGRAM_MAX)
    assert channel.receive(is_own_pid) == ReadinessReport()
    sent = 0
    try:
        while sent < NOTIFY_BATCH + 5:
            send(b"STATUS=%d" % sent)
            sent += 1
    except BlockingIOError:  # the kernel's own bound is lower
        pass
    # The status is that of the last message in the first batch.
    assert channel.receive(is_own_pid).status == f"{min(sent, NOTIFY_BATCH) - 1}"


def test_received_descriptors_are_closed(
    channel_and_sender: tuple[NotifySocket, Callable[..., None]],
) -> None:
    """systemd-notify's BARRIER=1 waits for this, and senders must not fill the descriptor table."""
    channel, send = channel_and_sender
    reader, writer = os.pipe()
    send(b"BARRIER=1", (socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [writer])))
    os.close(writer)
    before = set(Path("/proc/self/fd").iterdir())
    assert channel.receive(is_own_pid) == ReadinessReport()
    assert set(Path("/proc/self/fd").iterdir()) == before
    assert os.read(reader, 1) == b"", "all write ends must be closed"
    os.close(reader)


def test_socket_is_private_and_replaces_only_a_stale_socket(tmp_path: Path) -> None:
    path = tmp_path / "n"
    first = create_notify_socket(str(path), os.geteuid(), gid=None)
    second = create_notify_socket(str(path), os.geteuid(), gid=None)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    second.close()
    first.close()
    path.write_text("somebody's file")
    with pytest.raises(OSError, match="in use"):
        create_notify_socket(str(path), os.geteuid(), gid=None)
    assert path.read_text() == "somebody's file"
    with pytest.raises(OSError, match="exceeds the limit of 107 bytes"):
        create_notify_socket(str(tmp_path / ("n" * 108)), os.geteuid(), gid=None)


def test_newline_on_the_pipe_signals_readiness(tmp_path: Path) -> None:
    """As in s6, earlier bytes are ignored.

    The newline stays in the pipe until the channel is closed.
    """
    path = str(tmp_path / "run.log.ready")
    channel = open_channel(socket_path=None, pipe_path=path, uid=None, gid=None)
    assert isinstance(channel, ReadyPipe)
    service = os.open(path, os.O_RDWR)
    spare_fd = os.dup(service)
    assert channel.receive(is_own_pid) == ReadinessReport()
    os.write(service, b"not yet")
    assert channel.receive(is_own_pid) == ReadinessReport()
    os.write(service, b"now\n")
    os.close(service)
    assert channel.receive(is_own_pid) == ReadinessReport(ready=True)
    assert channel.receive(is_own_pid) == ReadinessReport(ready=True)
    # A new holder still finds the newline.
    reopened, warning = reopen_channel(
        socket_path=None, pipe_path=path, uid=None, pid=os.getpid(), pidfd=-1
    )
    assert isinstance(reopened, ReadyPipe)
    assert (reopened.receive(is_own_pid), warning) == (ReadinessReport(ready=True), "")
    reopened.close()
    os.close(channel.fileno())
    os.close(spare_fd)
    assert not Path(path).exists()


def test_flood_without_a_newline_is_discarded_in_bounded_reads(tmp_path: Path) -> None:
    """The service must not block, and the holder must not buffer the data."""
    path = str(tmp_path / "p")
    channel = open_channel(socket_path=None, pipe_path=path, uid=None, gid=None)
    assert channel is not None
    service = os.open(path, os.O_RDWR | os.O_NONBLOCK)
    written = os.write(service, b"x" * 65_536)
    # Read just often enough to empty the pipe (a division that rounds up).
    for _ in range(-(-written // readiness.READY_BYTES)):
        assert channel.receive(is_own_pid) == ReadinessReport()
    assert os.write(service, b"x" * written) == written
    os.close(service)
    channel.close()


def test_new_holder_recovers_the_socket_from_the_service(tmp_path: Path) -> None:
    """Messages sent while no holder was running are still queued on that socket."""
    path = str(tmp_path / "n")
    first = create_notify_socket(path, os.geteuid(), gid=None)
    program = (
        "import os, socket, sys; os.write(1, b'.'); os.read(0, 1);socket.socket(socket.AF_UNIX, "
        "socket.SOCK_DGRAM).sendto(b'READY=1', sys.argv[1]); os.write(1, b'.'); os.read(0, 1)"
    )
    command = [sys.executable, "-c", program, path]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=[first.fileno()], bufsize=0
    ) as service:
        assert service.stdin is not None
        assert service.stdout is not None
        service.stdout.read(1)
        first._connection.close()  # Simulate a holder crash without cleanup.
        service.stdin.write(b".")
        service.stdout.read(1)
        pidfd = pidfd_open(service.pid)
        second, warning = reopen_channel(
            path, pipe_path=None, uid=None, pid=service.pid, pidfd=pidfd
        )
        assert second is not None
        assert (second.receive(lambda pid: pid == service.pid), warning) == (
            ReadinessReport(ready=True),
            "",
        )
        second.close()
        # This PID has no copy of the socket from which to recover it.
        third, warning = reopen_channel(
            path, pipe_path=None, uid=None, pid=os.getpid(), pidfd=pidfd
        )
        assert third is not None
        assert "was recreated" in warning, "an unrecoverable socket must be reported"
        third.close()
        os.close(pidfd)


def test_socket_is_found_while_the_process_opens_and_closes_files(
    tmp_path: Path,
) -> None:
    """Other descriptors may disappear during the search."""
    path = str(tmp_path / "n")
    channel = create_notify_socket(path, os.geteuid(), gid=None)
    program = "import os\nwhile True:\n    os.close(os.open('/dev/null', os.O_RDONLY))"
    inherited = os.dup2(channel.fileno(), 200)
    busy = subprocess.Popen([sys.executable, "-c", program], pass_fds=[inherited])
    pidfd = pidfd_open(busy.pid)
    try:
        for _ in range(300):
            fd = readiness._duplicate_inherited_socket(path, busy.pid, pidfd)
            assert fd is not None
            os.close(fd)
    finally:
        busy.kill()
        busy.wait()
        os.close(pidfd)
        os.close(inherited)
        channel.close()
