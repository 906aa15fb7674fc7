"""Tests for forwarding service logs to the systemd journal without losing lines."""

from __future__ import annotations

import socket
import struct
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.root import Root
from supervisor.features.log_forwarding.journald import Journald, encode, encode_log_line
from supervisor.holder.log_rotation import rotate

TIMESTAMP = b"2026-01-31T12:00:00.001Z "


def decode(datagram: bytes) -> dict[str, bytes]:
    """Parse a datagram in journald's native protocol."""
    fields = {}
    while datagram:
        name, _, rest = datagram.partition(b"\n")
        if b"=" in name:
            key, _, value = name.partition(b"=")
            fields[key.decode()], datagram = value, rest
        else:
            (size,) = struct.unpack("<Q", rest[:8])
            fields[name.decode()], datagram = rest[8 : 8 + size], rest[9 + size :]
    return fields


@given(st.dictionaries(st.sampled_from(["MESSAGE", "A", "B_C"]), st.binary(max_size=60)))
def test_encoding_round_trips(fields: dict[str, bytes]) -> None:
    """Values may contain newlines and equals signs."""
    assert decode(encode(fields)) == fields


def test_entry_has_message_timestamp_and_service_fields() -> None:
    entry = decode(
        encode_log_line(TIMESTAMP + b"hello=you\n", service="web-a", group="web-a.default")
    )
    assert entry["MESSAGE"] == b"hello=you"
    assert entry["STEAD_TIME"] == TIMESTAMP.strip()
    assert (entry["SYSLOG_IDENTIFIER"], entry["STEAD_GROUP"], entry["PRIORITY"]) == (
        b"web-a",
        b"web-a.default",
        b"6",  # The syslog level "info".
    )
    assert "STEAD_TIME" not in decode(encode_log_line(b"rest\n", service="w", group="g"))


class FakeSystem:
    """A fake host with one service log, and a socket that stands in for journald."""

    def __init__(self, directory: Path) -> None:
        self.root, self.path = Root(directory / "root"), str(directory / "socket")
        self.log = self.root.service("web") / "logs" / "run.log"
        self.log.parent.mkdir(parents=True)
        (self.root.sup / "journald").mkdir(parents=True)
        self.warnings: list[str] = []
        journal = SimpleNamespace(
            write=lambda _kind, _subject, text, **_: self.warnings.append(text)
        )
        service = SimpleNamespace(spec=SimpleNamespace(service_group="web.default"), processes={})
        self.host: Any = SimpleNamespace(root=self.root, services={"web": service}, journal=journal)
        self.receiver: socket.socket | None = None

    def listen(self) -> None:
        self.receiver = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self.receiver.bind(self.path)

    def write_log(self, text: str) -> None:
        with self.log.open("ab") as out:
            out.write(TIMESTAMP + text.encode() + b"\n")

    def receive(self, journald: Journald) -> list[str]:
        """Forward all pending lines and return the messages that the socket received."""
        assert self.receiver is not None
        messages: list[str] = []
        for _ in range(1000):
            made_progress = journald.forward_logs()
            try:
                while True:
                    messages.append(decode(self.receiver.recv(1 << 17))["MESSAGE"].decode())
            except BlockingIOError:
                if not made_progress:
                    return messages
        raise AssertionError("forwarding never finished")

    def close(self) -> None:
        if self.receiver is not None:
            self.receiver.close()


@pytest.fixture
def system(tmp_path: Path) -> Any:
    fake = FakeSystem(tmp_path)
    yield fake
    fake.close()


@pytest.fixture
def make_forwarder(system: FakeSystem) -> Any:
    """Yield a factory for log forwarders, and close their files afterwards."""
    forwarders: list[Journald] = []

    def make() -> Journald:
        forwarders.append(Journald(system.host, system.path))
        return forwarders[-1]

    yield make
    for forwarder in forwarders:
        forwarder.close_files()


def test_lines_arrive_once_despite_rotation_restart_and_journald_outage(
    system: FakeSystem, make_forwarder: Any
) -> None:
    # Lines from before forwarding was enabled are skipped.
    system.write_log("before it was asked for")
    journald = make_forwarder()
    journald.forward_logs()
    # journald is down, so the line is delivered once it listens.
    system.write_log("1")
    assert journald.forward_logs() is False
    assert "will retry" in system.warnings[0]
    system.listen()
    assert system.receive(journald) == ["1"]
    # The log is rotated between two lines.
    system.write_log("2")
    rotate(str(system.log), max_bytes=1 << 20)
    system.write_log("3")
    assert system.receive(journald) == ["2", "3"]
    journald.close_files()
    system.write_log("4")  # No forwarder is running.
    rotate(str(system.log), max_bytes=1 << 20)
    system.write_log("5")
    assert system.receive(make_forwarder()) == ["4", "5"]
    assert len(system.warnings) == 1


def test_oversized_line_is_truncated_and_does_not_block_later_lines(
    system: FakeSystem, make_forwarder: Any
) -> None:
    """With a small net.core.wmem_default, every retry would fail.

    The log file keeps the full line.
    """
    system.listen()
    journald = make_forwarder()
    journald.forward_logs()
    # The kernel rounds the buffer size up to a few KiB.
    journald._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
    system.write_log("x" * 15_000)
    system.write_log("next")
    truncated, following = system.receive(journald)
    assert 1000 < len(truncated) < 15_000
    assert (truncated, following) == ("x" * len(truncated), "next")
    assert system.warnings == []


def test_service_loaded_later_is_forwarded_from_its_first_line(
    system: FakeSystem, make_forwarder: Any
) -> None:
    system.listen()
    services, system.host.services = system.host.services, {}
    journald = make_forwarder()
    journald.forward_logs()
    system.write_log("first")
    system.host.services = services
    assert system.receive(journald) == ["first"]


def test_incomplete_line_is_held_until_newline(system: FakeSystem, make_forwarder: Any) -> None:
    system.listen()
    journald = make_forwarder()
    journald.forward_logs()
    with system.log.open("ab") as out:
        out.write(TIMESTAMP + b"half")
    assert system.receive(journald) == []
    with system.log.open("ab") as out:
        out.write(b" and half\n")
    assert system.receive(journald) == ["half and half"]
