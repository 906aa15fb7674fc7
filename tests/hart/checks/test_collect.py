"""Tests for running checks.toml checks against real files, commands and a local server."""

from __future__ import annotations

import getpass
import os
import socket
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from hart.checks.collect import CheckEnvironment, run_check
from hart.checks.core.check_file import read_checks
from hart.checks.core.compare import CheckOutcome
from steadlib.linux.account import get_current_account


@pytest.fixture
def get_failure(tmp_path):
    """Provide a function that runs a check and returns its failure text, or "" if it passes."""

    def check(line, **overrides):
        settings = {
            "directory": tmp_path,
            "env": {"PATH": os.environ["PATH"], "WORD": "hello"},
            "account": get_current_account(),
            **overrides,
        }
        (parsed_check,) = read_checks(line, thing="checks.toml").checks
        result = run_check(parsed_check, CheckEnvironment(**settings))
        return result.found if result.outcome is CheckOutcome.FAILED else ""

    return check


def test_file_checks(get_failure, tmp_path):
    (tmp_path / "web.conf").write_text('{"port": 80}')
    (tmp_path / "web.conf").chmod(0o640)
    (tmp_path / "link").symlink_to("web.conf")
    os.mkfifo(tmp_path / "pipe")
    assert not get_failure(
        f'file."web.conf" = {{mode = "0640", owner = "{getpass.getuser()}", json = {{port = 80}}}}'
    )
    assert not get_failure('file.link = {type = "link", link = "web.conf", content = "80"}')
    assert not get_failure("file.missing = false")
    assert get_failure('file.pipe = "x"') == "is not a regular file"


def test_command_checks_use_the_environment_and_timeout(get_failure):
    assert not get_failure('exec."echo $WORD; echo error >&2" = ["hello", "error"]')
    assert get_failure("exec.'echo oops; exit 3' = 0") == "exit_code 3: oops"
    assert get_failure("exec.'sleep 60' = {timeout_s = 0.1}") == "killed after 0.1 s"


def test_a_check_is_repeated_until_it_passes(get_failure, tmp_path):
    """The command succeeds on its third run."""
    count = f"echo x >> {tmp_path}/count; test $(wc -l < {tmp_path}/count) = 3"
    assert not get_failure(f"exec.'{count}' = {{within_s = 30}}")


def test_process_and_user_checks(get_failure):
    comm_path = f"/proc/{os.getpid()}/comm"
    with open(comm_path) as file:
        name = file.read().strip()
    assert not get_failure(
        f'process."{name}" = {{count = 1, user = "{getpass.getuser()}"}}',
        list_pids=lambda: [os.getpid()],
    )
    # Without `list_pids`, the service has no processes.
    assert get_failure(f'process."{name}" = true') == "does not run"
    assert not get_failure(f"user.{getpass.getuser()} = true")
    assert get_failure("user.nobody-of-this-name = true") == "does not exist"


class RequestHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(200 if self.path == "/ready" else 404, b'{"title": "Guests"}')

    def do_POST(self):
        self.respond(201, self.rfile.read(int(self.headers["content-length"])))

    def respond(self, status, body):
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def test_tcp_and_http_checks(get_failure):
    with HTTPServer(("127.0.0.1", 0), RequestHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        port = server.server_port
        url = {"base_url": f"http://127.0.0.1:{port}"}
        assert not get_failure(f'tcp.{port} = "127.0.0.1"')
        assert not get_failure(
            'http."/ready" = {json = {title = "Guests"}, header = {Content-Type = "json"}}', **url
        )
        assert get_failure('http."/" = 200', **url).startswith("status 404")
        assert not get_failure(
            'http.signs = {http = "/", send = "name=Ada", status = 201, body = "Ada"}', **url
        )
        server.shutdown()
    assert get_failure(f'http."http://127.0.0.1:{port}/" = 200') == "connection refused"
    assert not get_failure(f"tcp.{port} = false")
    assert "specify the full URL" in get_failure('http."/" = 200')


def test_http_check_times_out_on_an_unresponsive_server(get_failure):
    with socket.create_server(("127.0.0.1", 0)) as silent_server:
        assert (
            get_failure(
                f'http."http://127.0.0.1:{silent_server.getsockname()[1]}/" = {{timeout_s = 0.1}}'
            )
            == "timed out"
        )
