"""Changes of a real service without a failed request: two copies of it run meanwhile, whether Stead
opens its port or the program does.
"""

from __future__ import annotations

import os
import signal
import socket
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ServiceError
from supervisor.model.messages.logs import LogQuery
from supervisor.service.logs.query import LogReader, find_logs
from tests.support.ports import free_port
from tests.support.supervisor.overlap_clients import (
    LISTEN,
    clients,
    is_free,
    listeners,
    release,
)
from tests.support.supervisor.real_supervisor import supervised

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("listen", [LISTEN, ""])
def test_no_request_fails_during_changes(tmp_path: Path, listen: str) -> None:
    """Neither by good releases nor by one that crashes, and one that never gets ready; nor by a
    killed supervisor.
    """
    root = Root(tmp_path / "root")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    release(root, 0, "one", port, listen=listen)
    with supervised(root) as host:
        host.load("t/web")
        with clients(port) as answers:
            host.until("requests are answered", lambda: answers["one"] > 20)
            release(root, 1, "two", port, listen=listen)
            host.load("t/web", force=True)
            host.until("the next release answers", lambda: answers["two"] > 20)
            release(root, 2, "broken", port, listen=listen)
            with pytest.raises(ServiceError, match="no such table"):
                host.load("t/web", force=True)
            release(root, 3, "sick", port, listen=listen)
            with pytest.raises(ServiceError, match="HTTP 500"):
                host.load("t/web", force=True)
            before = answers["two"]
            host.until("the good one answers", lambda: answers["two"] > before + 20)
            release(root, 4, "five", port, listen=listen)
            host.load("t/web", force=True, wait_s=0)
            host.kill_supervisor()
            host.until("the last release answers", lambda: answers["five"] > 20)
            host.ask("restart", name="web", wait_s=60)
            release(root, 5, "six", port, listen=listen)
            host.load("t/web", force=True)
            host.kill_supervisor()  # while the earlier copy is kept
            host.until("the new release answers", lambda: answers["six"] > 20)
            release(root, 6, "seven", port, listen=listen)
            host.load("t/web", force=True)
            host.load("t/web/1.5", force=True)  # back, while the earlier copy is kept
            before = answers["six"]
            host.until("the former release answers", lambda: answers["six"] > before + 20)
            host.until("nobody else has the port", lambda: listeners(port) == 1)
        assert set(answers) <= {"one", "two", "five", "six", "seven"}, answers
        logs, _ = find_logs(root.service("web") / "logs", LogQuery())
        said = "".join(
            line.text for block in LogReader(logs, LogQuery()).blocks() for line in block.lines
        )
        assert [word for word in ("one", "two", "five") if f"begins {word}" not in said] == []


def test_connections_wait_when_the_earlier_copy_crashes_before_the_next_one_starts(
    tmp_path: Path,
) -> None:
    """The next one gets its socket."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    root, goes_on = Root(tmp_path / "root"), tmp_path / "goes-on"
    release(root, 0, "one", port, slow=0)
    with supervised(root, "--own-user") as host:
        first = host.load("t/web")["pid"]
        package = root.package(Ident.parse(release(root, 1, "two", port, slow=0)))
        (package / "hooks" / "init").write_text(
            f"#!/bin/sh\nuntil test -e {goes_on}; do sleep 0.05; done\n"
        )
        host.load("t/web", force=True, wait_s=0)
        host.until(
            "its init hook runs",
            lambda: host.row("web").get("next", {}).get("state") == "initializing",
        )
        os.kill(first, signal.SIGKILL)
        host.until(
            "the earlier copy is gone",
            lambda: not (host.settings.holder_socket.parent / "held" / "web.json").exists(),
        )
        host.row("web")
        with socket.create_connection(("127.0.0.1", port), timeout=60) as waiting:
            waiting.sendall(b"GET / HTTP/1.1\r\n\r\n")
            goes_on.touch()
            assert waiting.recv(1000).endswith(b"two")
        assert listeners(port) == 1


def test_a_service_that_is_stopped_or_keeps_failing_leaves_its_port(tmp_path: Path) -> None:
    """Clients are refused, as they are by any program that has ended."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    root = Root(tmp_path / "root")
    release(root, 0, "one", port)
    with supervised(root) as host:
        for command in ("stop", "unload"):
            host.load("t/web", force=True)
            host.ask(command, name="web", wait_s=60)
            host.until("its port is free", lambda: is_free(port))
        release(root, 1, "broken", port)
        host.load("t/web/1.1", force=True, wait_s=0)
        host.until(
            "it keeps failing, and clients are refused",
            lambda: host.row("web")["state"] == "crash-looping" and is_free(port),
        )


def test_a_port_that_another_program_has_does_not_stop_the_earlier_copy(tmp_path: Path) -> None:
    root, port = Root(tmp_path / "root"), free_port()
    release(root, 0, "one", port, slow=0)
    with supervised(root) as host, socket.socket(type=socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", port))
        first = host.load("t/web")["pid"]
        release(
            root,
            1,
            "two",
            port,
            listen=LISTEN.replace("]", ', "udp:127.0.0.1:{{cfg.port}}"]'),
            slow=0,
        )
        with pytest.raises(ServiceError, match=f"UDP port {port} is in use"):
            host.load("t/web", force=True)
        assert host.row("web")["pid"] == first
