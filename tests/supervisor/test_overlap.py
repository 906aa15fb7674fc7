"""End-to-end tests for zero-downtime updates, in which the old and new instances overlap.

`install_web_release(root, N, word, port)` installs version 1.N of a sample HTTP service that
responds with `word`. With LISTEN, the supervisor opens the port and passes the socket to the
service. Otherwise the service opens the port itself.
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
    count_listeners,
    generate_load,
    install_web_release,
    is_port_free,
)
from tests.support.supervisor.real_supervisor import run_supervisor

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("listen", [LISTEN, ""])
def test_no_request_fails_during_changes(tmp_path: Path, listen: str) -> None:
    """This covers good, crashing and never-ready releases, rollbacks and supervisor crashes."""
    root = Root(tmp_path / "root")
    with socket.create_server(("127.0.0.1", 0)) as placeholder:
        port = placeholder.getsockname()[1]
    install_web_release(root, 0, "one", port, listen=listen)
    with run_supervisor(root) as host:
        host.load("t/web")
        with generate_load(port) as responses:
            host.until("requests are answered", lambda: responses["one"] > 20)
            install_web_release(root, 1, "two", port, listen=listen)
            host.load("t/web", force=True)
            host.until("the next release responds", lambda: responses["two"] > 20)
            # The release "broken" crashes, and "sick" never becomes ready.
            install_web_release(root, 2, "broken", port, listen=listen)
            with pytest.raises(ServiceError, match="no such table"):
                host.load("t/web", force=True)
            install_web_release(root, 3, "sick", port, listen=listen)
            with pytest.raises(ServiceError, match="HTTP 500"):
                host.load("t/web", force=True)
            previous_count = responses["two"]
            host.until(
                "the good release still responds", lambda: responses["two"] > previous_count + 20
            )
            # The supervisor crashes in the middle of an update.
            install_web_release(root, 4, "five", port, listen=listen)
            host.load("t/web", force=True, wait_s=0)
            host.kill_supervisor()
            host.until("the last release responds", lambda: responses["five"] > 20)
            host.send_command("restart", name="web", wait_s=60)
            install_web_release(root, 5, "six", port, listen=listen)
            host.load("t/web", force=True)
            host.kill_supervisor()  # The old instance is still on standby.
            host.until("the new release responds", lambda: responses["six"] > 20)
            install_web_release(root, 6, "seven", port, listen=listen)
            host.load("t/web", force=True)
            host.load("t/web/1.5", force=True)  # Roll back while the old instance is on standby.
            previous_count = responses["six"]
            host.until(
                "the former release responds", lambda: responses["six"] > previous_count + 20
            )
            host.until("only one listener remains", lambda: count_listeners(port) == 1)
        # An error or a response from a bad release would appear as another key.
        assert set(responses) <= {"one", "two", "five", "six", "seven"}, responses
        logs, _ = find_logs(root.service("web") / "logs", LogQuery())
        log_text = "".join(
            line.text for block in LogReader(logs, LogQuery()).blocks() for line in block.lines
        )
        assert [word for word in ("one", "two", "five") if f"begins {word}" not in log_text] == []


def test_an_update_from_loopback_to_all_addresses_succeeds_at_once(tmp_path: Path) -> None:
    """The old instance has the more specific address, and so gets every probe while it runs."""
    root, port = Root(tmp_path / "root"), free_port()
    install_web_release(root, 0, "one", port, listen="", slow=0)
    with run_supervisor(root) as host:
        host.load("t/web")
        release = install_web_release(root, 1, "two", port, listen="", slow=0)
        server = root.package(Ident.parse(release)) / "server.py"
        server.write_text(server.read_text().replace('"127.0.0.1"', '""'))

        assert host.load("t/web", force=True)["release"] == release
        assert count_listeners(port) == 1


def test_a_release_that_never_listens_does_not_cost_the_next_its_overlap(tmp_path: Path) -> None:
    root, port = Root(tmp_path / "root"), free_port()
    install_web_release(root, 0, "one", port, listen="", slow=0)
    with run_supervisor(root) as host:
        host.load("t/web")
        install_web_release(root, 1, "hung", port, listen="", slow=1000)
        with pytest.raises(ServiceError):
            host.load("t/web", force=True)
        # The next update may be a retry, which must not stop all hosts at once.
        assert not host.send_command("status", name="web", overlap=True)[0]["can_overlap"]
        install_web_release(root, 2, "two", port, listen="")
        with generate_load(port) as responses:
            host.load("t/web", force=True)
            host.until("the fix responds", lambda: responses["two"])
        assert set(responses) <= {"one", "two"}, responses
        assert host.send_command("status", name="web", overlap=True)[0]["can_overlap"]


def test_connections_are_queued_if_old_instance_crashes_before_new_one_starts(
    tmp_path: Path,
) -> None:
    """The new instance inherits the listening socket."""
    with socket.create_server(("127.0.0.1", 0)) as placeholder:
        port = placeholder.getsockname()[1]
    root, continue_flag = Root(tmp_path / "root"), tmp_path / "goes-on"
    install_web_release(root, 0, "one", port, slow=0)
    with run_supervisor(root, "--own-user") as host:
        old_pid = host.load("t/web")["pid"]
        package = root.package(Ident.parse(install_web_release(root, 1, "two", port, slow=0)))
        (package / "hooks" / "init").write_text(
            f"#!/bin/sh\nuntil test -e {continue_flag}; do sleep 0.05; done\n"
        )
        host.load("t/web", force=True, wait_s=0)
        host.until(
            "the init hook runs",
            lambda: host.service_status("web").get("next", {}).get("state") == "initializing",
        )
        os.kill(old_pid, signal.SIGKILL)
        host.until(
            "the old instance is gone",
            lambda: not (host.settings.holder_socket.parent / "held" / "web.json").exists(),
        )
        host.service_status("web")
        with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
            continue_flag.touch()
            assert connection.recv(1000).endswith(b"two")
        assert count_listeners(port) == 1


def test_stopped_or_crash_looping_service_releases_its_port(tmp_path: Path) -> None:
    """Clients must be refused instead of hanging."""
    with socket.create_server(("127.0.0.1", 0)) as placeholder:
        port = placeholder.getsockname()[1]
    root = Root(tmp_path / "root")
    install_web_release(root, 0, "one", port)
    with run_supervisor(root) as host:
        for command in ("stop", "unload"):
            host.load("t/web", force=True)
            host.send_command(command, name="web", wait_s=60)
            host.until("the port is free", lambda: is_port_free(port))
        install_web_release(root, 1, "broken", port)
        host.load("t/web/1.1", force=True, wait_s=0)
        host.until(
            "the service is crash-looping and the port is free",
            lambda: host.service_status("web")["state"] == "crash-looping" and is_port_free(port),
        )


def test_port_conflict_in_new_release_leaves_old_instance_running(tmp_path: Path) -> None:
    root, port = Root(tmp_path / "root"), free_port()
    install_web_release(root, 0, "one", port, slow=0)
    with run_supervisor(root) as host, socket.socket(type=socket.SOCK_DGRAM) as udp_socket:
        udp_socket.bind(("127.0.0.1", port))
        old_pid = host.load("t/web")["pid"]
        install_web_release(
            root,
            1,
            "two",
            port,
            listen=LISTEN.replace("]", ', "udp:127.0.0.1:{{cfg.port}}"]'),
            slow=0,
        )
        with pytest.raises(ServiceError, match=f"UDP port {port} is in use"):
            host.load("t/web", force=True)
        assert host.service_status("web")["pid"] == old_pid
