"""A port that another process has: whatever answers there, the service is not ready."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ServiceError
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import lay_package, supervised

pytestmark = pytest.mark.slow

SERVER = """
import http.server, os, sys, time
port, manner = int(sys.argv[1]), sys.argv[2]

class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

if manner == "slow":
    time.sleep(2)
while True:
    try:
        server = http.server.HTTPServer(("127.0.0.1", port), Answer)
    except OSError as error:
        print(error, flush=True)
        if manner != "stubborn":
            sys.exit(1)
        time.sleep(0.2)
    else:
        server.serve_forever()
"""
RUN = (
    "#!/bin/sh\nexec {{sh cfg.python}} {{sh pkg.path}}/server.py {{sh cfg.port}} {{sh "
    "cfg.manner}}\n"
)


def lay(root: Root, name: str, port: int, manner: str, probe: str) -> None:
    toml = f"[ready]\n{probe}\ninterval_s = 0.05\ndeadline_s = 20\n"
    default = f'python = "python3"\nport = "{port}"\nmanner = "{manner}"\n'
    files = {
        "server.py": SERVER,
        "hooks/run": RUN,
        "config/service.json": "",
        "service.toml": toml,
        "default.toml": default,
    }
    lay_package(root, f"t/{name}/1.0/20260101000000", files=files)


@pytest.mark.parametrize("manner", ["quick", "slow", "stubborn"])
def test_a_service_whose_port_is_taken_is_not_ready(tmp_path: Path, manner: str) -> None:
    """It may die of it at once, later, or try again for ever: another process's answer counts for
    none of them.
    """
    root, port = Root(tmp_path / "root"), free_port()
    lay(root, "first", port, "quick", f'http = "http://127.0.0.1:{port}/"')
    lay(root, "second", port, manner, f'tcp = "localhost:{port}"')
    with supervised(root) as host:
        first = host.load("t/first")
        assert first["because"].startswith("readiness probe passed")
        with pytest.raises(
            ServiceError,
            match=(
                rf"is not ready.* port {port} is in use by another process \(\w+, pid "
                rf"{first['pid']}\)"
            ),
        ) as caught:
            host.load("t/second", wait_s=15 if manner == "stubborn" else 60)
        assert re.fullmatch(
            r"""echo 'port = "\d+"' \| stead config apply second.default""", caught.value.next
        )
        if manner == "stubborn":
            assert f"port {port} is in use by another process (" in host.row("second")["because"]
            assert f", pid {first['pid']})" in host.row("second")["because"]
            host.ask("stop", name="first")
            host.until(
                "the port is free, and the second has it", lambda: host.row("second")["ready"]
            )


@pytest.mark.parametrize(("strategy", "manner"), [("none", "quick"), ("at-once", "slow")])
def test_a_configuration_with_a_taken_port_is_a_failure_and_rolled_back(
    tmp_path: Path, strategy: str, manner: str
) -> None:
    """The service that has the port answers the probe; the command that applied it must not call
    that ready.
    """
    root, taken, own = Root(tmp_path / "root"), free_port(), free_port()
    lay(root, "first", taken, "quick", 'tcp = "127.0.0.1:{{cfg.port}}"')
    lay(root, "second", own, manner, 'tcp = "127.0.0.1:{{cfg.port}}"')
    with supervised(root, "--url=http://127.0.0.1:1") as host:
        host.load("t/first")
        host.load("t/second", strategy=strategy)
        with pytest.raises(ServiceError, match="rolled back as version 2") as caught:
            host.apply("second.default", 1, f'port = "{taken}"', wait_s=60)
        assert caught.value.exit_code == 11
        assert f"port {taken} is in use by another process (" in str(caught.value)
        assert re.fullmatch(
            r"""echo 'port = "\d+"' \| stead config apply second\.default""", str(caught.value.next)
        )
        host.until("it works again, at its own port", lambda: host.row("second")["ready"])
        assert host.row("first")["restarts"] == 0
