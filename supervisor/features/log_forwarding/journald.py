"""Forward service logs to the systemd journal (`sup run --journald`).

No lines are lost while the supervisor or journald is down (see forwarding.py). If the supervisor is
killed, about one second of lines is sent twice. If journald is unavailable or rejects entries, the
error is reported once and sending is retried.

The format follows systemd's "Native Journal Protocol". A field whose value contains a newline is
encoded as the name, a newline, the length in 8 bytes, the value and another newline.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import struct
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.features.log_forwarding.forwarding import (
    ForwardedLogs,
    ServiceLog,
    list_service_logs,
)
from supervisor.service.logs.reader import TIMESTAMP_LENGTH, has_timestamp, strip_timestamp

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

JOURNALD_POLL_S: Final = 1.0  # The interval between checks for new log lines.
JOURNALD_RETRY_S: Final = 15.0  # The retry interval while journald is unavailable.
JOURNALD_SOCKET = "/run/systemd/journal/socket"
INFO_PRIORITY = "6"
SHUTDOWN_FLUSH_S = 2.0  # The time allowed for sending the last lines at shutdown.
PAUSE_S = 0.02  # The pause between passes over a backlog, which lets other tasks run.
READ_SIZE = 64 * 1024


def encode(fields: Mapping[str, str | bytes]) -> bytes:
    """Encode a journal entry as a datagram."""
    encoded_fields = []
    for name, value in fields.items():
        data = value.encode(errors="surrogateescape") if isinstance(value, str) else value
        if b"\n" in data:
            encoded_fields.append(
                name.encode() + b"\n" + struct.pack("<Q", len(data)) + data + b"\n"
            )
        else:
            encoded_fields.append(name.encode() + b"=" + data + b"\n")
    return b"".join(encoded_fields)


def encode_log_line(line: bytes, *, service: str, group: str) -> bytes:
    """Encode a log line as a journal entry.

    The line's own timestamp is sent as STEAD_TIME, because journald records the time of receipt.
    """
    time_field = {"STEAD_TIME": line[:TIMESTAMP_LENGTH]} if has_timestamp(line) else {}
    message = strip_timestamp(line).removesuffix(b"\n")
    return encode(
        {
            "MESSAGE": message,
            "PRIORITY": INFO_PRIORITY,
            "SYSLOG_IDENTIFIER": service,
            "STEAD_SERVICE": service,
            "STEAD_GROUP": group,
            **time_field,
        }
    )


class Journald(HostPart):
    """The component that forwards a host's logs to the journald socket at `path`."""

    name = "journald"

    def __init__(self, host: HostPort, path: str = JOURNALD_SOCKET) -> None:
        self._host, self._path = host, path
        self._socket = socket.socket(
            socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
        )
        self._logs = ForwardedLogs(host.root.sup / "journald", read_size=READ_SIZE)
        self.last_error = ""  # The error of the last attempt to send, or "" if it succeeded.

    async def run(self) -> None:
        """Forward logs until cancelled."""
        self._logs.prepare()
        while True:
            has_sent = self.forward_logs()
            if self.last_error:
                delay_s = JOURNALD_RETRY_S
            elif has_sent:
                delay_s = PAUSE_S
            else:
                delay_s = JOURNALD_POLL_S
            await asyncio.sleep(delay_s)

    def forward_logs(self) -> bool:
        """Forward one batch from every log, and return whether more lines may be waiting."""
        has_sent = False
        logs = list(list_service_logs(self._host))
        self._logs.keep_only([log.key for log in logs])
        for log in logs:
            with suppress(OSError):  # The log or its directory does not exist yet.
                if self._forward_batch(log):
                    has_sent = True
            if self.last_error:
                return False
        self._logs.finish_initial_scan()
        return has_sent

    def _forward_batch(self, log: ServiceLog) -> bool:
        sent_count = 0
        for line in self._logs.read_pending(log.key, log.path):
            if not self._send(line, log.name, log.group):
                break
            sent_count += 1
        self._logs.mark_accepted(log.key, sent_count)
        return sent_count > 0

    def _send(self, line: bytes, service: str, group: str) -> bool:
        """Send a line and return whether journald accepted it.

        A line that is too long for the socket (net.core.wmem_default) is truncated. The log file
        keeps the full line.
        """
        try:
            self._socket.sendto(encode_log_line(line, service=service, group=group), self._path)
        except BlockingIOError:
            return False  # The socket is busy, so retry on the next pass.
        except OSError as error:
            if error.errno == errno.EMSGSIZE and len(line) > TIMESTAMP_LENGTH:
                return self._send(line[: len(line) // 2], service, group)
            if not self.last_error:
                self._host.journal.write(
                    "supervisor",
                    "journald",
                    f"{self._path}: {error.strerror}; will retry",
                    level="warning",
                )
            self.last_error = error.strerror or str(error)
            return False
        self.last_error = ""
        return True

    async def close(self) -> None:
        """Send the remaining lines at shutdown.

        The time is limited, because a process that a service left behind may keep writing.
        """
        deadline = clock.now() + SHUTDOWN_FLUSH_S
        while self.forward_logs() and clock.now() < deadline:
            pass  # There is no other work left to yield to.

    def close_files(self) -> None:
        self._socket.close()
        self._logs.close()
