"""The wire format and the client of the supervisor's control socket.

The client sends one request over a Unix socket and receives a stream of replies. Each message is a
frame that consists of a 4-byte big-endian length and that many bytes of msgpack (see
steadlib/wire.py).

A request has the form `{"command": name, …}`. It is limited to CONTROL_FRAME_MAX bytes and must
arrive in full within CONTROL_REQUEST_S seconds. While the command runs, the supervisor may send
these replies:

    {"say": text, "event": …}   a progress message (see progress.py)
    {"alive": true}             a keepalive
    {"stream": true}            sent once, before the first part
    {"part": value}             one item of a streamed result

When the command has finished, the supervisor sends one of these:

    {"result": value}
    {"error": {family, error_code, thing, cause, next, data}}

The client uses blocking I/O and must not import asyncio. Avoiding that import halves the startup
time of a command. The server is in server.py.
"""

from __future__ import annotations

import fcntl
import os
import struct
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from steadlib.errors import (
    DeniedError,
    ErrorCode,
    FormatError,
    LimitError,
    SteadError,
    StorageError,
    UnavailableError,
)
from steadlib.limits import CONTROL_FRAME_MAX, CONTROL_REPLY_MAX
from steadlib.local_socket import decode_error, get_base_error_name, open_connection
from steadlib.messages import to_plain
from steadlib.wire import decode_map, encode
from supervisor.base.control.messages import Request
from supervisor.base.control.progress import decode_progress

KEEPALIVE_S = 5.0  # The keepalive interval. The client gives up after six intervals of silence.
IDLE_TIMEOUT_S = 30.0
LENGTH_PREFIX = struct.Struct(">I")

ProgressCallback = Callable[[str], None]  # The text may be a Progress, which carries an event.
# A callback for the items streamed before the result, such as log lines.
PartCallback = Callable[[Any], None]


def encode_frame(value: object) -> bytes:
    data = encode(value)
    if len(data) > CONTROL_REPLY_MAX:
        raise LimitError("reply", f"is larger than {CONTROL_REPLY_MAX} bytes")
    return LENGTH_PREFIX.pack(len(data)) + data


def check_request_size(data: bytes) -> None:
    """Raise LimitError for an encoded request on which a supervisor would close the connection."""
    if len(data) > CONTROL_FRAME_MAX:
        raise LimitError(
            "the request",
            f"was not sent, because it has {len(data)} bytes and a supervisor accepts at most "
            f"{CONTROL_FRAME_MAX}",
            next="make the file or configuration smaller, or apply it in several parts",
            size=len(data),
            limit=CONTROL_FRAME_MAX,
        )


def error_to_wire(error: SteadError) -> dict[str, object]:
    data = {
        key: value
        for key, value in error.data.items()
        if isinstance(value, (str, int, float, bool))
    }
    return {
        "family": get_base_error_name(error),
        "error_code": error.error_code,
        "thing": error.thing,
        "cause": error.cause,
        "next": error.next,
        "data": data,
    }


def error_from_wire(value: object) -> SteadError:
    """Rebuild an error sent by the supervisor, preserving its exception family."""
    if not isinstance(value, Mapping):
        return FormatError("supervisor", "returned an error in an unknown format")
    error = decode_error(value.get("family"), value)
    data = value.get("data")
    error.data = dict(data) if isinstance(data, Mapping) else {}
    return error


# The blocking client, which opens one connection per request.


def ignore(_: Any) -> None:
    """Discard the value. This is the callback for commands that stream nothing."""


def send_raw(
    path: str | Path,
    request: Mapping[str, object],
    say: ProgressCallback,
    part: PartCallback = ignore,
) -> Any:
    """Send a request and return its result, or raise the error that the supervisor reports.

    Raise UnavailableError if the supervisor cannot be reached. If the error's data contains `lost`,
    it is unknown whether the request was executed.
    """
    data = encode(dict(request))
    check_request_size(data)
    try:
        with open_connection(path, IDLE_TIMEOUT_S) as connection:
            connection.sendall(LENGTH_PREFIX.pack(len(data)) + data)
            return read_result(connection.recv, say, part)
    except PermissionError:
        raise DeniedError(
            str(path), "belongs to another user", next="run as the supervisor's user, or as root"
        ) from None
    except FileNotFoundError, ConnectionRefusedError, NotADirectoryError:
        raise _build_not_running_error(path) from None
    except TimeoutError:
        raise UnavailableError(
            str(path),
            f"the supervisor has not responded for {IDLE_TIMEOUT_S:g} s: it is suspended or hung; "
            "services keep running",
            next=(
                "check the supervisor's log, then kill -9 its process; "
                "its parent process (the holder) starts a new supervisor"
            ),
        ) from None
    except ConnectionError, EOFError:
        raise UnavailableError(
            str(path),
            "the supervisor closed the connection",
            next="run stead sup status to check that the supervisor is running as your user",
            lost=True,
        ) from None


def send[Reply](path: str | Path, request: Request[Reply]) -> Reply:
    """Send a request to a control socket and return its reply. Progress is ignored."""
    return request.read_reply(send_raw(path, to_plain(request), ignore))


def _build_not_running_error(socket: str | Path) -> UnavailableError:
    """Build the error for a control socket on which no process is listening."""
    state_dir = Path(socket).parent
    root = Path(socket).parents[2]  # The socket is ROOT/sup/default/control.sock.
    if is_locked_by_holder(state_dir):
        advice = "try again in a few seconds; stead why --since 5m shows what happened"
        return UnavailableError(
            f"supervisor of {root}",
            "is starting or stopping; services keep running",
            next=advice,
            error_code=ErrorCode.SUPERVISOR_RESTARTING,
            lost=True,
        )
    return UnavailableError(
        f"supervisor of {root}",
        "is not running",
        next=f"start it: stead sup run --root {root}",
        error_code=ErrorCode.SUPERVISOR_NOT_RUNNING,
        lost=True,
    )


def is_locked_by_holder(state_dir: Path) -> bool:
    """Return whether the holder has locked the state directory.

    A running holder either has a supervisor or is about to start one.
    """
    try:
        lock = os.open(state_dir / "LOCK", os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(lock)
    return False


def read_result(read: Callable[[int], bytes], say: ProgressCallback, on_part: PartCallback) -> Any:
    """Read replies until the result arrives and return it, or raise the supervisor's error.

    Like socket.recv(), `read` may return fewer bytes than requested, and returns no bytes at the
    end of the stream.
    """
    while True:
        reply = _receive(read)
        if "say" in reply:
            say(decode_progress(reply))
        elif "part" in reply:
            on_part(reply["part"])
        elif "error" in reply:
            raise error_from_wire(reply["error"])
        elif "result" in reply:
            return reply["result"]


def _receive(read: Callable[[int], bytes]) -> dict[str, object]:
    (size,) = LENGTH_PREFIX.unpack(_read_exactly(read, LENGTH_PREFIX.size))
    if size > CONTROL_REPLY_MAX:
        raise LimitError("reply", f"is larger than {CONTROL_REPLY_MAX} bytes")
    return decode_map(_read_exactly(read, size), subject="reply")


def _read_exactly(read: Callable[[int], bytes], size: int) -> bytes:
    data = b""
    while len(data) < size:
        block = read(size - len(data))
        if not block:
            raise EOFError
        data += block
    return data


def encode_failure(error: SteadError | OSError, operation: str) -> dict[str, Any]:
    if isinstance(error, OSError):
        error = StorageError(str(error.filename or operation), error.strerror or str(error))
    return error_to_wire(error)
