"""A real supervisor gives a native service a relay to the leader of its server."""

import os
import pwd
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from builder.plan.connection_script import render_preamble
from builder.plan.plan_toml import read_plan
from steadlib.linux import procfs
from tests.support.network_isolation import loopback_only
from tests.support.supervisor.isolation import BANK, BLOG, get_owner, root
from tests.support.supervisor.leading_server import BIND, GROUP, elect_server, greet, load_server
from tests.support.supervisor.real_supervisor import STEAD, install_package, run_supervisor

__all__ = ["root"]  # Fixtures.

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(os.geteuid() != 0, reason="creating users requires root"),
]
PLAN = """
[package]
name = "shop"
version = "1"
[service]
run = "server"
[connections]
SERVER = "{postgresql.host}/{postgresql.port}"
"""
ASK = "cat </dev/tcp/$SERVER"


@pytest.fixture(autouse=True)
def own_network():
    with loopback_only():
        yield


def install_client(root, name):
    head = "#!/bin/bash\n" + render_preamble(read_plan(PLAN, thing="plan.toml"))
    files = {
        "hooks/run": f"{head}exec sleep 600\n",
        "hooks/init": f'{head}{ASK} >data/init || [ -z "$SERVER" ]\n',
        "service.toml": "",
    }
    metafiles = {"BINDS_OPTIONAL": "postgresql=port\n"}
    return str(
        install_package(root, f"t/{name}/1/20260101000000", files=files, metafiles=metafiles)
    )


def run_in(root, name, script=ASK):
    command = [*STEAD, "svc", "exec", f"--root={root.path}", name, "bash", "-c", script]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout


def find_relays(host):
    return [
        pid
        for holder_child in procfs.list_children(host.process.pid)
        for pid in (holder_child, *procfs.list_children(holder_child))
        if b"hart.relay" in procfs.read_proc_file(f"/proc/{pid}/cmdline")
    ]


def is_listening(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def test_a_relay_serves_only_its_service_for_as_long_as_that_is_loaded(root) -> None:
    with greet("first") as first, greet("second") as second:
        with run_supervisor(root) as host:
            load_server(host, first)
            pid = host.load(install_client(root, BANK), binds=[BIND], isolate=True)["pid"]
            assert run_in(root, BANK, "printf $SERVER") == f"127.0.0.1/{first}"
            assert not find_relays(host)

            elect_server(host)
            pid = host.until_restarted(BANK, pid)["pid"]
            (relay,) = find_relays(host)
            address = run_in(root, BANK, "printf $SERVER")
            assert address != f"127.0.0.1/{first}"
            assert (root.service(BANK) / "data/init").read_text() == "first"
            assert get_owner(Path(f"/proc/{relay}")) == f"hab-{BANK}"

            host.load(install_client(root, BLOG), isolate=True)
            assert run_in(root, BLOG, f"cat </dev/tcp/{address}; printf closed") == "closed"
            logs = [*STEAD, "svc", "logs", f"--root={root.path}", BANK, f"--hook=relay-{GROUP}"]
            refused_uid = str(pwd.getpwnam(f"hab-{BLOG}").pw_uid)
            assert refused_uid in subprocess.check_output(logs, text=True).split("refused")[1]

            host.kill_supervisor()
            host.apply(GROUP, 1, f"port = {second}")
            host.until("the relay follows", lambda: run_in(root, BANK) == "second")
            assert host.service_status(BANK)["pid"] == pid
            host.send_command("restart", name=BANK)
            pid = host.until_restarted(BANK, pid)["pid"]
            assert find_relays(host) == [relay]
            os.kill(relay, signal.SIGKILL)
            assert run_in(root, BANK) == "second"
            assert host.service_status(BANK)["pid"] == pid

            host.send_command("stop", name=BANK, wait_s=60)
            assert run_in(root, BANK) == "second"

        with run_supervisor(root) as host:
            host.until("the stopped service has its relay", lambda: run_in(root, BANK) == "second")
            host.send_command("unload", name=BANK, wait_s=60)
            host.until("the relay has exited", lambda: not find_relays(host))
            assert not [*host.settings.relays_dir.iterdir()]
            port = int(address.partition("/")[2])
            host.until("its port is closed", lambda: not is_listening(port))


def test_a_relay_adapts_to_a_new_user_an_occupied_port_and_a_removed_bind(root) -> None:
    with greet("first") as first:
        with run_supervisor(root) as host:
            load_server(host, first)
            elect_server(host)
            ident = install_client(root, BANK)
            host.load(ident, binds=[BIND])
            host.load(ident, binds=[BIND], isolate=True, force=True)
            assert (root.service(BANK) / "data/init").read_text() == "first"
            assert [get_owner(Path(f"/proc/{pid}")) for pid in find_relays(host)] == [f"hab-{BANK}"]
            port = int(run_in(root, BANK, "printf ${SERVER#*/}"))

        with socket.create_server(("127.0.0.1", port)), run_supervisor(root) as host:
            host.until_listed(BANK, "ready")
            assert run_in(root, BANK) == "first"
            host.load(ident, binds=[], isolate=True, force=True)
            host.until("the relay has exited", lambda: not find_relays(host))
