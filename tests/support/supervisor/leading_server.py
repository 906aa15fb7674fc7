"""A stand-in for a replicated server on one host. A change of its port moves its leader."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tests.support.supervisor.real_supervisor import RealSupervisor, install_package

GROUP = "postgresql.default"
BIND = f"postgresql:{GROUP}"


@contextmanager
def greet(word: str) -> Iterator[int]:
    """Yield a port at which each client receives a word."""

    def serve() -> None:
        with suppress(OSError):
            while True:
                with listener.accept()[0] as client:
                    client.sendall(word.encode())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RD)
            thread.join()


def load_server(host: RealSupervisor, port: int) -> None:
    """Load a service without a leader that exports a port."""
    files = {
        "hooks/run": "#!/bin/sh\nexec sleep 600\n",
        "config/service.json": "",
        "service.toml": "",
        "default.toml": f"port = {port}\n",
    }
    metafiles = {"EXPORTS": "port=port\n"}
    install_package(host.root, "t/postgresql/1/20260101000000", files=files, metafiles=metafiles)
    host.load("t/postgresql")


def elect_server(host: RealSupervisor) -> None:
    host.send_command("lease electorate", group=GROUP, hosts=[socket.gethostname()])
    host.load("t/postgresql", force=True, topology="leader")
