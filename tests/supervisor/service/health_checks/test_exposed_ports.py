"""Tests with real processes for a service that exposes a port and declares no probe."""

from __future__ import annotations

import re
import signal
import socket
import sys
from contextlib import closing
from os import kill

import pytest

from hart.root import Root
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = pytest.mark.slow

OLD, NEW = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000"
# SIGUSR1 opens the port, and SIGUSR2 closes it.
SERVER = """
import signal, socket, sys

mode, address, port = sys.argv[1:]

def open_port(*_):
    global listener
    listener = socket.socket(type=socket.SOCK_DGRAM if mode == "udp" else socket.SOCK_STREAM)
    listener.bind((address, int(port)))
    if mode != "udp":
        listener.listen()

signal.signal(signal.SIGUSR1, open_port)
signal.signal(signal.SIGUSR2, lambda *_: listener.close())
if mode != "silent":
    open_port()
while True:
    signal.pause()
"""


@pytest.fixture
def root(tmp_path):
    return Root(tmp_path / "root")


def install(root, ident, port, mode, *, address="127.0.0.1", plan="", exposes=True):
    command = (
        f"{sys.executable} {{{{sh pkg.path}}}}/service.py {mode} {address} {{{{sh cfg.port}}}}"
    )
    files = {
        "service.py": SERVER,
        "hooks/run": f"#!/bin/sh\nexec {command}\n",
        "config/service.json": "",
        "service.toml": plan,
        "default.toml": f"port = {port}\n",
        "EXPORTS": "port=port\n",
        "EXPOSES": f"{port}\n" if exposes else "",
    }
    install_package(root, ident, files=files)


def wait_for_text(host, text):
    """Wait until the status has the text, and the process has outlasted its minimum uptime."""
    host.until(text, lambda: text in host.service_status("web")["because"])
    host.load("t/clock")  # This service has no port, so it is ready after the same uptime.
    return host.service_status("web")


@pytest.fixture
def host(root):
    install(root, "t/clock/1.0/20260101000000", 1, "silent", exposes=False)
    with run_supervisor(root) as supervisor:
        yield supervisor


@pytest.mark.parametrize(("mode", "address"), [("tcp", "127.0.0.7"), ("udp", "127.0.0.1")])
def test_service_is_ready_on_its_configured_port(root, host, mode, address):
    install(root, OLD, 1, mode, address=address)
    host.apply("web.default", 1, f"port = {free_port()}")
    assert host.load("t/web")["ready"]


def test_service_serves_only_while_it_listens(root, host):
    port = free_port()
    install(root, OLD, port, "silent")
    host.load("t/web", wait_s=0, health_check_interval=1)
    row = wait_for_text(host, f"port {port}")
    assert not row["ready"]

    kill(row["pid"], signal.SIGUSR1)
    host.until_state("web", "ready")
    kill(row["pid"], signal.SIGUSR2)
    host.until("it is unhealthy", lambda: host.service_status("web")["health"] == "unhealthy")
    assert host.service_status("web")["pid"] == row["pid"]


def test_port_of_another_process_does_not_count(root, host):
    with closing(socket.create_server(("127.0.0.1", 0))) as other:
        port = other.getsockname()[1]
        install(root, OLD, port, "silent")
        host.load("t/web", wait_s=0)
        assert not wait_for_text(host, f"port {port} is in use")["ready"]


def test_port_of_the_old_instance_does_not_count(root, host):
    port = free_port()
    install(root, OLD, port, "tcp", plan="overlap = true\n")
    old_pid = host.load(OLD)["pid"]
    install(root, NEW, port, "silent", plan="overlap = true\n")
    host.load(NEW, wait_s=0, force=True)
    row = wait_for_text(host, f"port {port}")
    assert (row["pid"], row["next"]["state"]) == (old_pid, "starting")

    kill(row["next"]["pid"], signal.SIGUSR1)
    host.until("the new instance serves", lambda: host.service_status("web")["release"] == NEW)


def test_release_that_was_ready_before_the_check_existed_keeps_serving(root):
    port = free_port()
    install(root, OLD, port, "silent", exposes=False)
    with run_supervisor(root) as host:
        host.load("t/web")
    install(root, OLD, port, "silent")
    record = root.path / "sup/default/running/web.toml"
    record.write_text(re.sub(r"unchecked_release = .*\n", "", record.read_text()))

    install(root, "t/clock/1.0/20260101000000", 1, "silent", exposes=False)
    with run_supervisor(root) as host:
        pid = host.until_listed("web", "ready")["pid"]
        host.kill_supervisor()
        host.until("it is healthy", lambda: host.service_status("web")["health"] == "healthy")
        assert host.service_status("web")["pid"] == pid

        install(root, NEW, port, "silent")
        host.load(NEW, wait_s=0, force=True)
        host.until("the next release starts", lambda: host.service_status("web")["release"] == NEW)
        assert not wait_for_text(host, f"port {port}")["ready"]
