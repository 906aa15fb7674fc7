"""Forward a loopback port of this machine to a database server.

SSH's own forwarding connects as the login user, whom an isolated server rejects. Each connection
therefore runs a relay as root, which opens no port on the host.
"""

from __future__ import annotations

import os
import socket
import tempfile
import threading
from contextlib import AbstractContextManager, suppress
from socketserver import BaseRequestHandler

from stead.hosts.dashboard_tunnel import serve
from stead.hosts.database.relay import copy_from_socket, copy_to_socket
from stead.hosts.preflight import PROGRAM
from stead.hosts.protocol import GREETING
from stead.hosts.ssh import Ssh
from steadlib.cli.console import warn


def open_tunnel(ssh: Ssh, remote_port: int, preferred_port: int) -> AbstractContextManager[int]:
    class Relay(BaseRequestHandler):
        def handle(self) -> None:
            with suppress(BrokenPipeError):
                relay(ssh, self.request, remote_port)

    return serve(Relay, preferred_port)


def relay(ssh: Ssh, client: socket.socket, remote_port: int) -> None:
    command = [PROGRAM, "database", "host-relay", str(remote_port)]
    with tempfile.TemporaryFile() as errors, ssh.start(command, errors) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.flush()  # This sends the password for sudo.
        output_fd, received = process.stdout.fileno(), b""
        while not received.endswith(GREETING):  # Skip any output from login scripts.
            if not (byte := os.read(output_fd, 1)):
                warn(str(ssh.build_error(process.wait(), errors)))
                return
            received += byte
        responses = threading.Thread(target=copy_to_socket, args=(output_fd, client), daemon=True)
        responses.start()
        try:
            with process.stdin:
                copy_from_socket(client, process.stdin)
        finally:
            responses.join()
            process.terminate()
