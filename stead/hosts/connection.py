"""The client's connection to a remote or local agent. See protocol.py for the wire format.

The agent is the `stead agent` process, which runs operations on a host or a build machine on behalf
of a project command, the client.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Generator, Iterable, Mapping
from contextlib import suppress
from typing import Any

from stead.hosts.operations import OfferSigning
from stead.hosts.preflight import PROGRAM
from stead.hosts.protocol import (
    CHUNK_SIZE,
    GREETING,
    HEARTBEAT_INTERVAL_S,
    PROTOCOL_VERSION,
    REPLACED_DATA,
    SOURCES,
    Call,
    Hello,
    Operation,
    Response,
    SignatureRequest,
    create_unpacker,
    pack_frame,
)
from stead.hosts.ssh import Ssh
from steadlib.cli.console import say
from steadlib.errors import ConflictError, SteadError
from steadlib.messages import from_plain
from steadlib.version_check import build_too_old_error
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.base.control.progress import decode_progress

Sink = Callable[[bytes], object]
SignForAgent = Callable[[Operation[Any], SignatureRequest], bytes]


class Agent:
    """A connection to an agent, which runs one operation at a time.

    `id` identifies the host regardless of the name used to reach it. If `ssh` is None, the agent
    runs on the local machine, with the additional variables in `environ`.
    """

    def __init__(
        self, ssh: Ssh | None, *, as_root: bool = True, environ: Mapping[str, str] | None = None
    ) -> None:
        self._ssh = ssh
        self.is_remote = ssh is not None
        self._runs_as_root = as_root  # An agent that only builds does not run as root.
        self.label = ssh.login.label if ssh is not None else "this machine"
        self._stderr_file = tempfile.TemporaryFile()  # noqa: SIM115  closed by `close`
        if ssh is not None:
            command = [PROGRAM, "agent"] if as_root else [PROGRAM, "agent", "--builder"]
            self._process = ssh.start(command, self._stderr_file, as_root=as_root)
        else:
            argv = [sys.executable, "-P", "-m", "stead", "agent", "--builder"]
            self._process = subprocess.Popen(
                argv,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._stderr_file,
                env={**os.environ, **(environ or {})},
            )
        self._write_lock = threading.Lock()
        self._operation_lock = threading.Lock()
        self._closed = threading.Event()
        self._incoming_frames = self._read_frames()
        threading.Thread(target=self._send_heartbeats, daemon=True).start()
        try:
            hello = from_plain(next(self._incoming_frames), Hello, thing=self.label)
        except BaseException:
            self.close()
            raise
        if hello.protocol != PROTOCOL_VERSION:
            self.close()
            raise ConflictError(
                self.label,
                "runs an incompatible version of Stead",
                next="upgrade Stead on this machine",
            )
        if SOURCES not in hello.abilities:
            self.close()
            raise build_too_old_error(self.label)
        self.id = hello.id
        self.supports_replaced_data = REPLACED_DATA in hello.abilities
        self._sign: SignForAgent = lambda *_: b""
        # The agent would wait for itself if it took one of its locks twice.
        self.locked_paths: set[str] = set()

    def offer_signing(self, sign: SignForAgent) -> None:
        """Let the agent ask for the operator's signature during later operations."""
        self._sign = sign
        self.call(OfferSigning())

    def can_copy_from(self, other: Agent) -> bool:
        """Return whether this agent can read the files of another, because they share a host."""
        return self._ssh is not None and self._ssh is other._ssh

    def say(self, text: str) -> None:
        say(f"{self.shown_name}: {text}")

    def call[Reply](
        self,
        operation: Operation[Reply],
        *,
        told: ProgressCallback = ignore,
        sink: Sink = ignore,
        source: Iterable[bytes] | None = None,
    ) -> Reply:
        """Run an operation and return its result.

        Progress messages are passed to `told` and output data to `sink`. `source` supplies the
        input data.
        """
        with self._operation_lock:
            self._send(operation.to_call())
            if source is not None:
                for chunk in source:
                    for start in range(0, len(chunk), CHUNK_SIZE):
                        self._send(Call(chunk=chunk[start : start + CHUNK_SIZE]))
                self._send(Call(chunk=b""))  # An empty chunk marks the end of the data.
            signing_error: SteadError | None = None
            for frame in self._incoming_frames:
                response = from_plain(frame, Response, thing=self.label)
                if response.say is not None:  # The frame is a progress message.
                    told(decode_progress(frame))
                elif response.chunk is not None:
                    sink(response.chunk)
                elif response.sign is not None:
                    try:
                        signature = self._sign(operation, response.sign)
                    except SteadError as error:  # The agent must still finish the operation.
                        signature, signing_error = b"", error
                    self._send(Call(chunk=signature))
                elif signing_error is not None:
                    raise signing_error
                else:
                    try:
                        return operation.read_reply(response)
                    except SteadError as error:
                        raise self._add_host_to_error(error) from None
        raise self._build_disconnect_error()

    def close(self) -> None:
        self._closed.set()
        assert self._process.stdin is not None
        if self._operation_lock.locked():  # An operation was interrupted and is still running.
            self._process.terminate()
        with self._write_lock, suppress(OSError):
            self._process.stdin.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(HEARTBEAT_INTERVAL_S)
        self._process.kill()
        self._process.wait()
        self._stderr_file.close()
        if not self._operation_lock.locked():
            self._incoming_frames.close()

    @property
    def shown_name(self) -> str:
        return self._ssh.shown_name if self._ssh is not None else self.label

    def _add_host_to_error(self, error: SteadError) -> SteadError:
        """Add the host's name to an error, and make its suggested command run there over SSH."""
        if self._ssh is not None and self._runs_as_root:
            error.thing = f"{self.shown_name}: {error.thing}"
            if error.next.startswith("stead "):
                error.next = self._ssh.login.direct_here(error.next)
        return error

    def _send(self, frame: Call) -> None:
        assert self._process.stdin is not None
        # Ignore write errors. The reading side reports why the connection was lost.
        with self._write_lock, suppress(OSError, ValueError):
            self._process.stdin.write(pack_frame(frame))
            self._process.stdin.flush()

    def _send_heartbeats(self) -> None:
        self._send(Call())
        while not self._closed.wait(HEARTBEAT_INTERVAL_S):
            self._send(Call())

    def _read_frames(self) -> Generator[dict[str, object]]:
        stream: Any = self._process.stdout
        with stream:
            # Skip any output from login scripts.
            while (line := stream.readline()) and not line.endswith(GREETING):
                continue
            reader = create_unpacker()
            while data := stream.read1(CHUNK_SIZE):
                reader.feed(data)
                yield from reader
        raise self._build_disconnect_error()

    def _build_disconnect_error(self) -> SteadError:
        code = self._process.wait()
        if self._closed.is_set():
            return SteadError(self.shown_name, "the connection is closed")
        if self._ssh is not None:
            return self._ssh.build_error(code, self._stderr_file)
        self._stderr_file.seek(0)
        stderr_text = self._stderr_file.read().decode(errors="replace").strip()
        return SteadError("the builder", f"exited with code {code}: {stderr_text[-2000:]}")
