"""Tests that a service is not considered ready when another process responds on its port."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ServiceError
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = pytest.mark.slow

SERVER = """
import http.server, os, sys, time
port, mode = int(sys.argv[1]), sys.argv[2]

class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

if mode == "slow":
    time.sleep(2)
while True:
    try:
        server = http.server.HTTPServer(("127.0.0.1", port), Answer)
    except OSError as error:
        print(error, flush=True)
        if mode != "stubborn":
            sys.exit(1)
        time.sleep(0.2)
    else:
        server.serve_forever()
"""
RUN = (
    "#!/bin/sh\nexec {{sh cfg.python}} {{sh pkg.path}}/server.py {{sh cfg.port}} {{sh cfg.mode}}\n"
)


def install_server(root: Root, name: str, port: int, mode: str, probe: str) -> None:
    """Install an HTTP server.

    If its port is in use, it exits immediately (`mode` "quick"), exits after 2 s ("slow"), or
    retries forever ("stubborn").
    """
    toml = f"[ready]\n{probe}\ninterval_s = 0.05\ndeadline_s = 20\n"
    default = f'python = "python3"\nport = "{port}"\nmode = "{mode}"\n'
    files = {
        "server.py": SERVER,
        "hooks/run": RUN,
        "config/service.json": "",
        "service.toml": toml,
        "default.toml": default,
    }
    install_package(root, f"t/{name}/1.0/20260101000000", files=files)


@pytest.mark.parametrize("mode", ["quick", "slow", "stubborn"])
def test_a_service_whose_port_is_taken_is_not_ready(tmp_path: Path, mode: str) -> None:
    """Whether the service exits or keeps retrying, another process's response does not count."""
    root, port = Root(tmp_path / "root"), free_port()
    install_server(root, "first", port, "quick", f'http = "http://127.0.0.1:{port}/"')
    install_server(root, "second", port, mode, f'tcp = "localhost:{port}"')
    with run_supervisor(root) as host:
        first = host.load("t/first")
        assert first["because"].startswith("readiness probe passed")
        host.load("t/second", wait_s=0)
        if mode == "stubborn":
            # This service never exits, so `start` fails only when its wait expires.
            host.until(
                "the conflict is detected",
                lambda: f"port {port} is in use" in host.service_status("second")["because"],
            )
        with pytest.raises(
            ServiceError,
            match=(
                rf"is not ready.* port {port} is in use by another process \(\w+, pid "
                rf"{first['pid']}\)"
            ),
        ) as caught:
            host.send_command("start", name="second", wait_s=2 if mode == "stubborn" else 60)
        # The error's `next` suggests a command that selects another port.
        assert re.fullmatch(
            r"""echo 'port = "\d+"' \| stead config apply second.default""", caught.value.next
        )
        if mode == "stubborn":
            assert (
                f"port {port} is in use by another process ("
                in host.service_status("second")["because"]
            )
            assert f", pid {first['pid']})" in host.service_status("second")["because"]
            host.send_command("stop", name="first")
            host.until(
                "the second service has taken over the port",
                lambda: host.service_status("second")["ready"],
            )


@pytest.mark.parametrize(("strategy", "mode"), [("none", "quick"), ("at-once", "slow")])
def test_configuration_with_taken_port_is_rolled_back(
    tmp_path: Path, strategy: str, mode: str
) -> None:
    """The port's owner responds to the probe, which `config apply` must not treat as success."""
    root, taken_port, own_port = Root(tmp_path / "root"), free_port(), free_port()
    install_server(root, "first", taken_port, "quick", 'tcp = "127.0.0.1:{{cfg.port}}"')
    install_server(root, "second", own_port, mode, 'tcp = "127.0.0.1:{{cfg.port}}"')
    with run_supervisor(root, "--url=http://127.0.0.1:1") as host:
        host.load("t/first")
        host.load("t/second", strategy=strategy)
        with pytest.raises(ServiceError, match="rolled back as version 2") as caught:
            host.apply("second.default", 1, f'port = "{taken_port}"', wait_s=60)
        assert caught.value.exit_code == 11  # The service failed.
        assert f"port {taken_port} is in use by another process (" in str(caught.value)
        # The error's `next` suggests a command that selects another port.
        assert re.fullmatch(
            r"""echo 'port = "\d+"' \| stead config apply second\.default""", str(caught.value.next)
        )
        host.until(
            "the service is ready on its old port", lambda: host.service_status("second")["ready"]
        )
        assert host.service_status("first")["restarts"] == 0
