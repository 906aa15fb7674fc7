"""Isolation on the kernel of Debian 12, whose WireGuard talks to wireguard-go on another host."""

import random
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path

import pytest

from tests.support.lab.deployments import DOMAIN, QUICK, pages
from tests.support.lab.image_project import create_project
from tests.support.lab.isolation import CONNECT, DATABASE, SEARCH, deploy_released, run_as
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.lab.old_release import read_data, read_processes
from tests.support.lab.tunnels import ip, list_clients, list_tunnel_addresses
from tests.support.machines.guest import DEADLINE_S, LAB_TAP, Guest, find_obstacle
from tests.support.machines.image import Platform, build_image
from tests.support.network_isolation import capture, entered
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2800)]
ECHO_PORT = 7000
# This sends 1,000 marked lines to the application, and one to the public address as a control.
SEND_MARKERS = r"""
exec 3<>/dev/tcp/$1/8000
for number in {1..1000}; do echo "MARKER-$number" >&3; done
printf '\r\n' >&3
tail -n 1 <&3
echo CONTROL >/dev/udp/$2/9
"""


@pytest.fixture
def guest(hosts: Lab, ann: Laptop, tmp_path: Path) -> Iterator[Guest]:
    if reason := find_obstacle("x86_64"):
        pytest.skip(reason)
    machine = Guest(build_image(Platform(12, "x86_64")), "x86_64", tmp_path / "guest")
    try:
        yield machine
    finally:
        machine.cut_power()
        print(machine.read_console())  # pytest shows this if the test has failed.


def test_a_guest_isolates_its_services_and_uses_its_kernel_for_the_tunnel(
    ann: Laptop, hosts: Lab, guest: Guest
) -> None:
    first, outsider = hosts.boot(2)
    second = guest.join(hosts)
    with entered(hosts.network):
        guest.boot()
    hosts.point(DOMAIN, first, second)
    ann.create("greeter", QUICK + DATABASE)
    ann.stead("up", *naming([first, second]), f"--domain={DOMAIN}")
    ann.stead("set", "API_TOKEN", given="secret-of-greeter\n")
    ann.commit("stead.toml", "", f'[environments.staging]\nhosts = ["{second}"]\ndatabase = ""\n')
    ann.commit("stead.toml", "", 'publish = ["198.51.100.1"]\n')
    ann.stead("up", "--env=staging")
    tunnel = ann.run("run", "printenv", "DATABASE_URL").stdout.split("@")[1].split(":")[0]
    ports = {
        f"{tunnel}:5432": "greeter",
        f"{tunnel}:8000": "greeter",
        "127.0.0.1:8000": "greeter",
        "127.0.0.1:8001": "greeter-staging",
    }
    public = {f"{hosts.address(second)}:{port}" for port in (22, 80, 443, 9638)}
    closed = {f"{hosts.address(second)}:{port}" for port in (8000, 8001, 9631)}

    def check() -> None:
        assert pages(hosts, [first, second]) == {"one fine"}
        assert "DEVTYPE=wireguard" in hosts.run(second, "cat /sys/class/net/stead0/uevent").stdout
        for client, secrets in (("greeter", {"secret-of-greeter"}), ("greeter-staging", set())):
            allowed = {target for target, user in ports.items() if user == client}
            assert set(run_as(hosts, second, client, CONNECT, *ports)) == allowed
            assert set(run_as(hosts, second, client, SEARCH)) == {client, *secrets}
        scan = hosts.run(outsider, f"bash -s {' '.join(public | closed)}", CONNECT)
        assert set(scan.stdout.split()) == public

    check()
    with entered(hosts.network), capture(LAB_TAP) as frames:
        response = run_as(hosts, second, "greeter", SEND_MARKERS, tunnel, hosts.address(first))
    assert response == ["one", "fine"]
    assert b"CONTROL" in b"".join(frames)
    assert b"MARKER" not in b"".join(frames)

    hosts.run(second, "nft flush ruleset")
    until("the table is back", lambda: "stead_" in hosts.run(second, "nft list tables").stdout)
    with entered(hosts.network):
        guest.reboot()
    for service in ("greeter", "greeter-staging", "web-server"):
        assert hosts.run(second, f"stead svc status {service} --wait {DEADLINE_S}").returncode == 0
    check()


def echo(lab: Lab, sender: str, address: str, guest: str, data: bytes) -> bytes:
    """Send data from an address of a test host to the guest, and return what it sends back."""
    with entered(lab.get_namespace(sender)):
        server = socket.create_server((address, ECHO_PORT))
    server.settimeout(DEADLINE_S)
    with server, ThreadPoolExecutor() as pool:
        pool.submit(lab.run, guest, f"bash -c 'cat <>/dev/tcp/{address}/{ECHO_PORT} >&0'")
        connection, _ = server.accept()
        connection.settimeout(DEADLINE_S)
        with connection, connection.makefile("rb") as stream:
            pool.submit(connection.sendall, data)
            return stream.read(len(data))


def test_a_released_project_with_its_database_on_a_guest_is_converted(
    ann: Laptop, hosts: Lab, guest: Guest, old_release: Path
) -> None:
    (second,) = hosts.boot(1)
    first = guest.join(hosts)
    with entered(hosts.network):
        guest.boot()
    deploy_released(ann, old_release, [first, second])
    ann.stead("up", "--yes")
    processes = [read_processes(hosts, first), list_clients(hosts, first)]

    ann.commit("stead.toml", "healthy-for", "isolate = true\nhealthy-for")
    with hosts.requests(second, DOMAIN) as responses:
        ip(hosts, second, "rule add ipproto udp dport 9639 blackhole")
        ann.stead("up", "--yes", code=7)
        assert [read_processes(hosts, first), list_clients(hosts, first)] == processes
        ip(hosts, second, "rule del ipproto udp dport 9639 blackhole")
        ann.stead("up", "--yes")
    assert set(responses) == pages(hosts, [first, second]) == {"one fine"}
    for service in ("greeter", "greeter-postgresql", "web-server"):
        assert run_as(hosts, first, service, "id -un") == [f"hab-{service}"]
    assert read_data(ann, first) == ["hunter2", "picture", "tea"]

    # The bridge silently drops larger packets, and neither host knows the limit.
    (tunnel,) = list_tunnel_addresses(hosts, second)
    assert tunnel in list_clients(hosts, first)
    ip(hosts, second, "link set eth0 gso_max_segs 1")
    subprocess.run([*hosts.nsenter, "ip", "link", "set", "web1", "mtu", "1280"], check=True)
    data = random.Random(1).randbytes(100_000_000)
    assert sha256(echo(hosts, second, tunnel, first, data)).digest() == sha256(data).digest()


def test_an_image_runs_in_a_guest_that_denies_unprivileged_user_namespaces(
    ann: Laptop, hosts: Lab, guest: Guest
) -> None:
    host = guest.join(hosts)
    with entered(hosts.network):
        guest.boot()
    setting = "kernel.unprivileged_userns_clone = 0\n"
    script = "mkdir -p /etc/sysctl.d; tee /etc/sysctl.d/userns.conf | sysctl -p-"
    assert hosts.run(host, script, setting).returncode == 0
    assert hosts.run(host, "setpriv --reuid=1 unshare --user true").returncode != 0
    hosts.point(DOMAIN, host)
    create_project(ann, 'memory = "200MiB"\n', Volumes={"/data": {}})
    ann.stead("up", "--image=image.tar", f"--host={host}", f"--domain={DOMAIN}")
    assert pages(hosts, [host]) == {"one"}
    script = "echo a >/data/a; echo b >/app/b.db; cat /sys/fs/cgroup/memory.max /proc/mounts"
    assert run_as(hosts, host, "greeter", script)[:3] == [str(200 << 20), "overlay", "/"]
    with entered(hosts.network):
        guest.reboot()
    assert hosts.run(host, f"stead svc status greeter --wait {DEADLINE_S}").returncode == 0
    assert run_as(hosts, host, "greeter", "cat /data/a /app/b.db") == ["a", "b"]
