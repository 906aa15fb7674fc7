"""Relay the connections of a listening socket to the server that a route file names.

    python -m hart.relay ROUTE_FILE

The holder passes the socket. The relay depends on neither the supervisor nor the holder, and keeps
its last route if the file cannot be read.
"""

from __future__ import annotations

import os
import socket
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

import msgspec

from hart.relay.forwarding import become_user, serve
from hart.relay.route import Route
from hart.relay.router import Router

LISTENER_FD: Final = 3
POLL_S: Final = 0.1  # This adds to the pause in a handover.


def read_route(directory_fd: int, name: str) -> Route:
    with open(name, "rb", opener=partial(os.open, dir_fd=directory_fd)) as file:
        return msgspec.json.decode(file.read(), type=Route)


def follow_file(router: Router, directory_fd: int, name: str) -> NoReturn:
    while True:
        time.sleep(POLL_S)
        with suppress(OSError, msgspec.DecodeError):
            router.update(read_route(directory_fd, name))


def main(path: Path) -> NoReturn:
    # The service's user has no access to the directories above this one.
    directory_fd = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    route = read_route(directory_fd, path.name)
    become_user(route.owner)
    router = Router(route)
    arguments = (router, directory_fd, path.name)
    threading.Thread(target=follow_file, args=arguments, daemon=True).start()
    serve({socket.socket(fileno=LISTENER_FD): router.handle})


if __name__ == "__main__":
    main(Path(sys.argv[1]))
