"""Unix socket helpers for the supervisor's control socket and the depot's admin socket.

A socket has mode 0600. Its server checks the peer credentials, and responds only to its own user
and to root. Paths may be longer than a socket address allows. An error is transmitted as its class
name from errors.py and its `thing`, `cause` and `next` fields.

The messages are defined in supervisor/base/control/ and depot/server/admin_socket.py. The holder
has its own socket code in holder/server.py, because it uses only the standard library.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from steadlib import errors
from steadlib.errors import SteadError
from steadlib.files import translate_os_errors
from steadlib.limits import UNIX_SOCKET_PATH_MAX

_CREDENTIALS: Final = struct.Struct("3i")  # The PID, UID and GID.
_ROOT_UID: Final = 0


@contextmanager
def short_address(path: str | Path) -> Iterator[str]:
    """Yield an address that fits in sockaddr_un, however long the socket's path is.

    The address is valid only inside the block.
    """
    if len(os.fsencode(path)) <= UNIX_SOCKET_PATH_MAX:
        yield str(path)
        return
    parent, name = os.path.split(path)
    directory = os.open(parent or ".", os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{directory}/{name}"
    finally:
        os.close(directory)


def bind(path: Path) -> socket.socket:
    """Return a socket that is bound to the path but not yet listening.

    An existing socket file is replaced, so the caller must know that its server has exited. Raise
    StorageError on failure.
    """
    with translate_os_errors(path):
        path.unlink(missing_ok=True)
        bound = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            with short_address(path) as address:
                bound.bind(address)
            path.chmod(0o600)
        except BaseException:
            bound.close()
            raise
    return bound


def is_trusted_peer(connection: socket.socket) -> bool:
    """Return whether the peer runs as the current user or as root."""
    _, uid, _ = _CREDENTIALS.unpack(
        connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    return uid in (os.geteuid(), _ROOT_UID)


@contextmanager
def open_connection(path: str | Path, timeout_s: float) -> Iterator[socket.socket]:
    """Yield a blocking connection, or raise OSError if no server is listening.

    `timeout_s` applies to each operation.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(timeout_s)
        with short_address(path) as address:
            connection.connect(address)
        yield connection


def is_listening(path: Path, timeout_s: float) -> bool:
    """Return whether a server is listening at the path. This function blocks."""
    with suppress(OSError), open_connection(path, timeout_s):
        return True
    return False


def get_base_error_name(error: SteadError) -> str:
    """Return the name of the error's nearest class that is defined in errors.py.

    The peer may not import the module that defines a subclass.
    """
    return next(
        error_class.__name__
        for error_class in type(error).__mro__
        if error_class.__module__ == errors.__name__
    )


def decode_error(name: object, fields: Mapping[str, object]) -> SteadError:
    """Reconstruct an error that the peer sent.

    Fall back to SteadError if the error's class exists only in a newer version.
    """
    error_class = getattr(errors, str(name), SteadError)
    if not (isinstance(error_class, type) and issubclass(error_class, SteadError)):
        error_class = SteadError
    error: SteadError = error_class(
        str(fields.get("thing")), str(fields.get("cause")), next=str(fields.get("next") or "")
    )
    error.error_code = str(fields.get("error_code") or error.error_code)
    return error
