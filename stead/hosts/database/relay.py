"""Copy data between a socket and the pipes of an SSH session, until the sender closes its end."""

import os
import socket
from contextlib import suppress
from typing import IO

from steadlib.limits import COPY_CHUNK_SIZE


def copy_to_socket(source_fd: int, target: socket.socket) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while chunk := os.read(source_fd, COPY_CHUNK_SIZE):
            target.sendall(chunk)
        target.shutdown(socket.SHUT_WR)


def copy_from_socket(source: socket.socket, target: IO[bytes]) -> None:
    with suppress(OSError):
        while chunk := source.recv(COPY_CHUNK_SIZE):
            target.write(chunk)
            target.flush()
