"""The agent's side of `stead.hosts.protocol`, over stdin and stdout."""

from __future__ import annotations

import os
import queue
import select
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final, NoReturn

from stead.hosts.protocol import (
    CHUNK_SIZE,
    GREETING,
    IDLE_TIMEOUT_S,
    Call,
    Hello,
    Response,
    SignatureRequest,
    create_unpacker,
    pack_frame,
)
from steadlib.errors import FormatError
from steadlib.messages import from_plain
from supervisor.base.control.progress import encode_progress

# The maximum number of queued messages. It applies backpressure when the network is faster than the
# disk.
QUEUE_MAX: Final = 16
STDIN_FD: Final = 0
STDOUT_FD: Final = 1
STDERR_FD: Final = 2


class Channel:
    """The agent's connection to the client.

    `child` is the subprocess of the current operation. It is terminated when the connection closes.
    """

    def __init__(self, idle_timeout_s: float = IDLE_TIMEOUT_S) -> None:
        self.child: subprocess.Popen[bytes] | None = None
        self._out = os.fdopen(os.dup(STDOUT_FD), "wb")
        # Redirect stdout to stderr so that stray output cannot corrupt the message stream.
        os.dup2(STDERR_FD, STDOUT_FD)
        self._write_lock = threading.Lock()
        self._received: queue.Queue[Call] = queue.Queue(QUEUE_MAX)
        self._out.write(GREETING)
        threading.Thread(target=self._read, args=(idle_timeout_s,), daemon=True).start()

    def track_child(self, child: subprocess.Popen[bytes]) -> None:
        self.child = child

    def receive(self) -> Call:
        return self._received.get()

    def receive_chunks(self) -> Iterator[bytes]:
        """Yield the data chunks that the client sends for the current operation."""
        while chunk := self.receive().chunk:
            yield chunk

    def send(self, frame: Hello | Response) -> None:
        try:
            with self._write_lock:
                self._out.write(pack_frame(frame))
                self._out.flush()
        except OSError:
            self._exit()

    def say(self, text: str) -> None:
        """Send a progress message, which the client shows to the user."""
        self.send(from_plain(encode_progress(text), Response, thing="progress"))

    def write(self, chunk: bytes) -> None:
        self.send(Response(chunk=chunk))

    def request_signature(self, challenge: bytes, fields: Mapping[str, object]) -> bytes:
        self.send(Response(sign=SignatureRequest(challenge, dict(fields))))
        return self.receive().chunk or b""

    def _read(self, idle_timeout_s: float) -> None:
        """Queue the frames from stdin, and exit when the connection closes or stays idle."""
        reader = create_unpacker()
        with suppress(OSError, ValueError, FormatError):
            while True:
                readable, _, _ = select.select([STDIN_FD], [], [], idle_timeout_s)
                if not readable:
                    break
                data = os.read(STDIN_FD, CHUNK_SIZE)
                if not data:
                    break
                reader.feed(data)
                for message in filter(None, reader):  # Empty messages are heartbeats.
                    self._received.put(from_plain(message, Call, thing="frame"))
        self._exit()

    def _exit(self) -> NoReturn:
        if self.child is not None:
            self.child.terminate()
        with suppress(OSError):
            sys.stderr.flush()
        # This may interrupt the main thread during any operation, which is safe because every
        # operation can be retried.
        os._exit(0)
